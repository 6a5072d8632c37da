//! Authentication: the password of a client is its token (`docs/operate/access.md`). User names are ignored.

use lineate_service::Login;
use lineate_types::{ErrorKind, HasKind};

use super::refusal::Refusal;

/// Checks the password of a client. If it is a valid token, the connection acts as the owner of that token from now on.
///
/// # Errors
/// No caller has this token. A client that sends a password expects that one is necessary, so it is also refused if there are none.
pub(super) async fn authenticate(login: &mut Login, password: &[u8]) -> Result<(), Refusal> {
    login.show(password).await.map_err(|error| match error.kind() {
        kind @ ErrorKind::Unauthenticated => Refusal::new("WRONGPASS", kind, error.to_string()),
        _ => error.into(),
    })
}
