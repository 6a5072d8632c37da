//! A child that does risky work for this process, and the connection to it.

use std::{
    env, fs,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{net::UnixStream, process::CommandExt},
    },
    process::{Child, Command, Stdio},
};

use rustix::process::{Resource, Rlimit, setrlimit};

/// Both directions of a connection between a parent and its child.
pub type Connection = (Box<dyn Read + Send>, Box<dyn Write + Send>);

/// Returns a command that runs the program of this process. On Linux, that is the same version even if its file was replaced.
///
/// # Errors
/// The system does not say which program that is.
pub fn own_program() -> io::Result<Command> {
    let path = env::current_exe()?;
    if !cfg!(target_os = "linux") {
        return Ok(Command::new(path));
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg0(path);
    Ok(command)
}

/// Starts a child that calls [`parent_connection`]. Its output is discarded, and Ctrl-C does not reach it.
///
/// # Errors
/// It cannot be started.
pub fn spawn_connected(mut command: Command) -> io::Result<(Child, Connection)> {
    // A socket is more than twice as fast as a pipe.
    let (ours, theirs) = UnixStream::pair()?;
    let connection = both_directions(ours)?;
    command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    Ok((command.spawn()?, connection))
}

/// The connection of a child of [`spawn_connected`]. It ends when the parent does.
///
/// # Errors
/// Too many files are open.
pub fn parent_connection() -> io::Result<Connection> {
    both_directions(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Lets this process end without a core dump. On Linux, it also gets a name, and is the first to be killed if memory runs out.
pub fn become_expendable(name: &str) {
    // The process works without any of these.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    if cfg!(target_os = "linux") {
        let _ = fs::write("/proc/self/oom_score_adj", "1000");
        let _ = fs::write("/proc/self/comm", name);
    }
}

fn both_directions(socket: UnixStream) -> io::Result<Connection> {
    Ok((Box::new(socket.try_clone()?), Box::new(socket)))
}
