//! Keeps files intact and in their places: on the nodes that hold them, or in an object store.

pub(super) mod copies;
pub(super) mod objects;
pub(super) mod scrub;
pub(super) mod text_packs;
