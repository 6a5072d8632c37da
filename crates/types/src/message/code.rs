//! The codes of notices. Each code has one cause.

/// Makes the enum with its stable names.
macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = $name:literal,)*) => {
        /// Why there is a notice.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum NoticeCode {
            $($(#[$doc])* $code,)*
        }

        impl NoticeCode {
            /// The stable name on the wire and in JSON.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            /// The code with this stable name.
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$code),)*
                    _ => None,
                }
            }
        }
    };
}

codes! {
    /// A column of the data was left out.
    ColumnIgnored = "column_ignored",
}
