//! Package `lineate.v1`, as generated. Its documentation is that of the `.proto` files.

#![allow(clippy::all, clippy::unwrap_used, clippy::panic, missing_docs, unreachable_pub, rustdoc::all)]

tonic::include_proto!("lineate.v1");

// Programs for earlier releases rely on these two traits, which prost does not derive for a message with a float. A server sends no NaN.
impl Eq for view::Source {}

impl std::hash::Hash for view::Source {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        // The float is left out, because 0.0 equals -0.0.
        let without_float = Self { max_drift: None, ..self.clone() };
        std::hash::Hash::hash(&prost::Message::encode_to_vec(&without_float), state);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::view::Source;

    #[test]
    fn sources_can_be_members_of_a_set() {
        let limits = [None, Some(0.0), Some(-0.0), Some(0.3), Some(0.3)];
        let sources = HashSet::from(limits.map(|max_drift| Source { max_drift, ..Source::default() }));
        assert_eq!(sources.len(), 3);
    }
}
