//! The errors of object stores, in a form that can be printed.

use std::io::{self, ErrorKind};

use lineate_sources::bucket::{self, without_response};

/// The address at which clouds give a machine its credentials. It is asked if the environment has none.
const METADATA_SERVICE: &str = "169.254.169.254";

/// Converts an error of the client.
pub(super) fn failure(error: object_store::Error) -> io::Error {
    let mut message = without_response(&error.to_string());
    let mut root: &(dyn std::error::Error + 'static) = &error;
    while let Some(cause) = root.source() {
        root = cause;
    }
    // Such as a refused connection.
    if let Some(cause) = root.downcast_ref::<io::Error>() {
        message = format!("{message}: {cause}");
    }
    let is_denied = bucket::is_denied(&message);
    let kind = match error {
        object_store::Error::NotFound { .. } => ErrorKind::NotFound,
        _ if is_denied => ErrorKind::PermissionDenied,
        _ => ErrorKind::Other,
    };
    if is_denied || message.contains(METADATA_SERVICE) {
        message.push_str("; check the credentials in the environment, and their rights");
    }
    io::Error::new(kind, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_response_only_the_code_is_shown() {
        let source = "status code: 403 Forbidden: <?xml version=\"1.0\"?><Error><Code>SignatureDoesNotMatch</Code>\
                      <CanonicalRequest>x-amz-security-token:secret</CanonicalRequest></Error>";
        let error = failure(object_store::Error::Generic { store: "S3", source: source.into() });
        assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        assert!(error.to_string().contains("Forbidden: SignatureDoesNotMatch; check"), "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}
