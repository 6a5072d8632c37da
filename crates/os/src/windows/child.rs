//! A child that does risky work for this process, and the connection to it.

use std::{
    env,
    io::{self, Read, Write},
    os::windows::process::CommandExt,
    process::{Child, Command, Stdio},
};

/// From `winbase.h`. Such a process ignores Ctrl-C.
const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;

/// Both directions of a connection between a parent and its child.
pub type Connection = (Box<dyn Read + Send>, Box<dyn Write + Send>);

/// Returns a command that runs the program of this process.
///
/// # Errors
/// The system does not say which program that is.
pub fn own_program() -> io::Result<Command> {
    Ok(Command::new(env::current_exe()?))
}

/// Starts a child that calls [`parent_connection`]. The connection is its standard input and output, so it must print nothing.
///
/// # Errors
/// It cannot be started.
pub fn spawn_connected(mut command: Command) -> io::Result<(Child, Connection)> {
    let ((from_child, output), (input, to_child)) = (io::pipe()?, io::pipe()?);
    command.stdin(input).stdout(output).stderr(Stdio::null()).creation_flags(CREATE_NEW_PROCESS_GROUP);
    Ok((command.spawn()?, (Box::new(from_child), Box::new(to_child))))
}

/// The connection of a child of [`spawn_connected`].
///
/// # Errors
/// None.
pub fn parent_connection() -> io::Result<Connection> {
    Ok((Box::new(io::stdin()), Box::new(io::stdout())))
}

/// Does nothing.
pub fn become_expendable(_: &str) {}
