//! What Unix and Windows do differently with files, clocks and processes (`docs/design/apis.md#windows`).
//!
//! `memory` and `writeback` are for all systems, and only work on Linux. `unix` and `windows` export the same names. `unix` documents what each
//! one promises, and `windows` how it differs. `place` is the port for directories in object stores.
//!
//! Deliberately absent: everything that the standard library does alike on all systems, and everything that needs a runtime. Signals are
//! in the program, and Unix sockets in the server.

mod memory;
mod place;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;
mod writeback;

#[cfg(unix)]
use unix as system;
#[cfg(windows)]
use windows as system;

pub use memory::{Memory, memory, memory_ulimit_bytes, resident_bytes_of};
pub use place::{Place, RemoteDirectory, RemoteEntry};
pub use system::{
    child::{Connection, become_expendable, own_program, parent_connection, spawn_connected},
    files::{
        CAN_LOCK_DIRECTORIES, CAN_READ_LOCKED_FILES, Directory, FileExt, FileVersion, allocated_bytes,
        exchange_directories, is_same_file, open_directory_lock, open_locked, open_to_sync, rename_closed,
        special_file,
    },
    permissions::{
        create_private_directory, create_private_file, create_public_file, is_world_accessible,
        ordinary_permissions, temporary_directory, temporary_file,
    },
    process::{
        ask_to_stop, boot_id, descriptor_limit, hand_over, is_out_of_descriptors, lower_thread_priority,
        raise_descriptor_limit, uptime, user,
    },
};
pub use writeback::begin_writeback;
