//! Qualifies names with the default project of the client, if it has one.

use lineate_types::{Name, RunRef};

use crate::Client;

impl Client {
    /// The same client with a default project for unqualified names. Without one, the store's default project applies.
    #[must_use]
    pub fn in_project(mut self, project: Option<Name>) -> Self {
        self.project = project;
        self
    }

    /// The default project of the client, if it has one.
    pub fn project(&self) -> Option<&Name> {
        self.project.as_ref()
    }

    /// A reference as the server is to read it: `[project/]name[@vN]`.
    pub(crate) fn reference(&self, text: &str) -> String {
        match &self.project {
            Some(project) if !text.is_empty() && !text.contains('/') => format!("{project}/{text}"),
            _ => text.to_owned(),
        }
    }

    /// A node as the server is to read it: `KIND:[project/]name`. Hashes, agents and projects belong to no project.
    pub(crate) fn node(&self, text: &str) -> String {
        match text.split_once(':') {
            Some((kind, name)) if !["b3", "source", "agent", "project"].contains(&kind) => {
                format!("{kind}:{}", self.reference(name))
            }
            _ => text.to_owned(),
        }
    }

    /// What a lookup names, as the server is to read it: a service, or `model:` and a model.
    pub(crate) fn looked_up(&self, text: &str) -> String {
        if text.starts_with("model:") { self.node(text) } else { self.reference(text) }
    }

    /// A run as the server is to read it: `[project/]job[@vN]`, or any other node. A UUID belongs to no project.
    pub(crate) fn run(&self, text: &str) -> String {
        match text.parse() {
            Ok(RunRef::Node(_)) if text.contains(':') => self.node(text),
            Ok(RunRef::Node(_)) => self.reference(text),
            // The server says what is wrong with anything else.
            _ => text.to_owned(),
        }
    }

    /// The project to list: the one asked for, or the client's own; empty for all.
    pub(crate) fn listed(&self, asked: &str) -> String {
        match &self.project {
            Some(project) if asked.is_empty() => project.to_string(),
            _ => asked.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_names_without_a_project_get_that_of_the_client() {
        let nowhere = || async { Err::<tokio::io::DuplexStream, _>(std::io::ErrorKind::NotFound.into()) };
        let plain = Client::over(nowhere);
        let own = plain.clone().in_project(Some(Name::new("p").expect("a name")));
        for (text, expected) in [("s", "p/s"), ("s@v1", "p/s@v1"), ("q/s", "q/s"), ("", "")] {
            assert_eq!((own.reference(text), plain.reference(text)), (expected.to_owned(), text.to_owned()));
        }
        for (text, expected) in [
            ("view:v", "view:p/v"),
            ("model:m@production", "model:p/m@production"),
            ("model:q/m", "model:q/m"),
            ("source:b3:12", "source:b3:12"),
            ("b3:12", "b3:12"),
            ("project:q", "project:q"),
            ("", ""),
        ] {
            assert_eq!((own.node(text), plain.node(text)), (expected.to_owned(), text.to_owned()));
        }
        let uuid = "0191f0a1-2b3c-4d5e-8f90-a1b2c3d4e5f6";
        for (text, expected) in
            [("train@v2", "p/train@v2"), ("run:train", "run:p/train"), (uuid, uuid), ("", "")]
        {
            assert_eq!((own.run(text), plain.run(text)), (expected.to_owned(), text.to_owned()));
        }
        assert_eq!(
            (own.listed(""), own.listed("q"), plain.listed("")),
            ("p".into(), "q".into(), String::new())
        );
    }
}
