//! Commits rows through the tasks of sources, with a real node and a scripted reader in place of Kafka and PostgreSQL.

mod script;
mod store;
mod tables;
mod topics;
