//! Catches panics of libraries on damaged or malicious input, without printing them: those of sled, and of the readers of Arrow and
//! Parquet. The panic message could contain input data, and would look like a bug in Lineate.
//!
//! Only panics inside [`catch_panic`] are silent. All others reach the previous panic hook.

use std::{
    cell::Cell,
    panic::{self, AssertUnwindSafe, catch_unwind},
    sync::Once,
};

thread_local! {
    static WITHIN: Cell<bool> = const { Cell::new(false) };
}
static QUIET: Once = Once::new();

/// Runs a call to a library.
///
/// # Errors
/// The message of its panic. Its data must not be used after that.
pub fn catch_panic<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    QUIET.call_once(|| {
        let loud = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !is_silent() {
                loud(panic);
            }
        }));
    });
    let outer = WITHIN.replace(true);
    let done = catch_unwind(AssertUnwindSafe(call));
    WITHIN.set(outer);
    done.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("unknown reason").to_owned()
    })
}

/// Whether panics of this thread are silent. During thread teardown the flag no longer exists, and they are printed.
pub(crate) fn is_silent() -> bool {
    WITHIN.try_with(Cell::get).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_panics_inside_are_silent() {
        assert_eq!(catch_panic(is_silent), Ok(true));
        assert!(!is_silent());
        assert_eq!(catch_panic::<()>(|| panic!("within")), Err("within".to_owned()));
        assert!(!is_silent());
        let inner_and_after = || (catch_panic::<()>(|| panic!("deeper")), is_silent());
        assert_eq!(catch_panic(inner_and_after), Ok((Err("deeper".to_owned()), true)));
        assert!(!is_silent());
        assert_eq!(catch_panic(|| std::thread::spawn(is_silent).join().ok()), Ok(Some(false)));
    }
}
