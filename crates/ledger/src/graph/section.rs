//! Sections: the nodes and edges of consecutive entries as bytes (`docs/formats/ledger-files.md`), from which the graph is
//! restored without decoding records.
//!
//! Invariant: a section depends only on the entries up to its last one, so all nodes of a cluster write the same bytes.
//! Deliberately absent: the content hashes of files, which can be erased, and checksums.

use std::{
    collections::{BTreeMap, HashMap},
    hint::select_unpredictable,
    ops::Range,
};

use lineate_types::{Hash, Name, TimestampUs};

use super::{Graph, NONE, NewNode, Slot, StoredEdge, StoredNode, learned::LearnedArc, titles::Title};
use crate::{
    Error, Result,
    index::Prefixed,
    record::{Certainty, Kind, Role},
};

/// Marks nodes without rows.
const NO_ROWS: u64 = u64::MAX;

/// The numbers of titles by their bytes in sections. Many sections list the same titles, and each is decoded once. Never iterated.
type KnownTitles = HashMap<Vec<u8>, u32>;

impl Graph {
    /// Encodes the nodes and edges of some entries, all of which must be there.
    pub fn section(&self, entries: Range<u64>) -> Vec<u8> {
        let slots = self.first_slot_of(entries.start)..self.first_slot_of(entries.end);
        let stored = || slots.clone().map(move |slot| self.at_slot(slot));
        let titles = Listed::of(stored().map(|node| node.title));
        let details = Listed::of(stored().map(|node| node.detail).filter(|detail| *detail != NONE));

        let mut bytes = Vec::new();
        put_number(&mut bytes, titles.all.len() as u32);
        for title in &titles.all {
            let Title { kind, project, name } = self.titles.get(*title);
            bytes.push(kind.map_or(0, |kind| 1 + code(&Kind::ALL, kind)));
            for name in [project, name] {
                put_text(&mut bytes, name.as_ref().map_or("", Name::as_str));
            }
        }
        put_number(&mut bytes, details.all.len() as u32);
        for detail in &details.all {
            put_text(&mut bytes, self.details.get(*detail).unwrap_or_default());
        }
        put_number(&mut bytes, slots.end - slots.start);
        for slot in slots.clone() {
            let StoredNode { id, seq, title, version, detail, .. } = self.at_slot(slot);
            bytes.extend_from_slice(id.as_bytes());
            put_number(&mut bytes, titles.place_of(title));
            put_number(&mut bytes, version);
            put_number(&mut bytes, if detail == NONE { NONE } else { details.place_of(detail) });
            bytes.extend_from_slice(&self.rows_at(slot).unwrap_or(NO_ROWS).to_le_bytes());
            if self.kind_at(slot).is_some() {
                bytes.extend_from_slice(&self.commit_time(seq.into()).0.to_le_bytes());
            }
            self.put_edges(slot, &mut bytes);
        }
        let runs = self.runs_in(&slots);
        put_number(&mut bytes, runs.len() as u32);
        for (slot, uuid) in runs {
            put_number(&mut bytes, *slot);
            bytes.extend_from_slice(uuid);
        }
        let learned: Vec<LearnedArc> =
            self.learned.told_from(slots.start).take_while(|arc| arc.by < slots.end).collect();
        put_number(&mut bytes, learned.len() as u32);
        for LearnedArc { later, earlier, by, role, certainty } in learned {
            [later, earlier, by].into_iter().for_each(|slot| put_number(&mut bytes, slot));
            bytes.push(code(&Role::ALL, role));
            bytes.push(certainty.map_or(0, |certainty| 1 + code(&Certainty::ALL, certainty)));
        }
        bytes
    }

    fn put_edges(&self, slot: Slot, bytes: &mut Vec<u8>) {
        let edges = self.inputs_of(slot);
        put_number(bytes, edges.end - edges.start);
        for StoredEdge { to, role, .. } in edges.filter_map(|edge| self.stored_edge(edge)) {
            put_number(bytes, to);
            bytes.push(code(&Role::ALL, role));
        }
    }

    /// Restores a graph from the sections of all entries, in order. Their content must have been verified.
    ///
    /// # Errors
    /// Those of `sections`, and [`Error::Malformed`] if a section does not continue the one before it.
    pub fn restore<E: From<Error>>(
        sections: impl IntoIterator<Item = Result<impl AsRef<[u8]>, E>>,
    ) -> Result<Self, E> {
        let (mut graph, mut known) = (Self::default(), KnownTitles::new());
        for section in sections {
            graph.append_section(section?.as_ref(), &mut known)?;
        }
        graph.link_users();
        graph.index_all();
        // Building the indexes in one step is much faster than inserting one item after the other.
        let mut ids: Vec<Prefixed> = Vec::with_capacity(graph.nodes.len());
        ids.extend((0..).zip(graph.nodes.iter_from(0)).map(|(slot, node)| Prefixed::new(&node.id, slot)));
        graph.by_id = ids.into();
        let uuids: Vec<([u8; 16], Slot)> = graph.runs.iter().map(|(slot, uuid)| (*uuid, *slot)).collect();
        graph.by_uuid = uuids.into();
        Ok(graph)
    }

    /// Builds the lists of edges from later nodes, which must all be empty.
    ///
    /// An edge can lead to any earlier node, so many miss the processor's cache. In this loop, unlike in [`Graph::connect`], nothing
    /// branches on what it reads there, so the misses overlap.
    fn link_users(&mut self) {
        for index in (0..self.edges.len() as u32).rev() {
            let Some(edge) = self.edges.get_mut(index as usize) else { continue };
            let Some(input) = self.nodes.get_mut(edge.to as usize) else { continue };
            edge.next_down = std::mem::replace(&mut input.first_down, index);
            input.last_down = select_unpredictable(input.last_down == NONE, index, input.last_down);
        }
    }

    fn append_section(&mut self, section: &[u8], known: &mut KnownTitles) -> Result<()> {
        let mut input = Input(section);
        let titles = (0..input.number()?).map(|_| self.read_title(&mut input, known));
        let titles: Vec<u32> = titles.collect::<Result<_>>()?;
        let details = (0..input.number()?).map(|_| Ok(self.details.number(input.text()?)));
        let details: Vec<u32> = details.collect::<Result<_>>()?;
        for _ in 0..input.number()? {
            self.append_node(&mut input, &titles, &details)?;
        }
        for _ in 0..input.number()? {
            let slot = input.slot(self)?;
            self.runs.push((slot, input.array()?));
        }
        for _ in 0..input.number()? {
            let [later, earlier, by] = [input.slot(self)?, input.slot(self)?, input.slot(self)?];
            let role = input.role()?;
            let certainty = match input.byte()? {
                0 => None,
                code => Some(item(&Certainty::ALL, code - 1)?),
            };
            self.learned.add(LearnedArc { later, earlier, by, role, certainty });
        }
        if input.0.is_empty() { Ok(()) } else { Err(malformed("it has extra bytes")) }
    }

    /// Reads a title and returns its number.
    fn read_title(&mut self, input: &mut Input<'_>, known: &mut KnownTitles) -> Result<u32> {
        let bytes = input.title_bytes()?;
        if let Some(number) = known.get(bytes) {
            return Ok(*number);
        }
        let number = self.titles.number(&Input(bytes).title()?);
        known.insert(bytes.to_vec(), number);
        Ok(number)
    }

    fn append_node(&mut self, input: &mut Input<'_>, titles: &[u32], details: &[u32]) -> Result<()> {
        let known = |numbers: &[u32], number: u32| {
            numbers.get(number as usize).copied().ok_or_else(|| malformed("a node has an unknown text"))
        };
        let id = Hash::from_bytes(input.array()?);
        let title = known(titles, input.number()?)?;
        let version = input.number()?;
        let detail = match input.number()? {
            NONE => NONE,
            number => known(details, number)?,
        };
        let rows = Some(u64::from_le_bytes(input.array()?)).filter(|rows| *rows != NO_ROWS);
        // An agent was added with the next record.
        let seq = self.commit_times.len() as u32;
        if self.titles.get(title).kind.is_some() {
            self.commit_times.push(TimestampUs(i64::from_le_bytes(input.array()?)));
        }
        let slot = self.push_node(NewNode { id, seq, title, version, detail, rows });
        for _ in 0..input.number()? {
            let to = input.slot(self)?;
            let role = input.role()?;
            self.edges.push(StoredEdge { from: slot, to, next_down: NONE, role });
        }
        self.note_subject(slot);
        Ok(())
    }
}

/// Distinct numbers in the order in which they first occur.
struct Listed {
    all: Vec<u32>,
    places: BTreeMap<u32, u32>,
}

impl Listed {
    fn of(numbers: impl Iterator<Item = u32>) -> Self {
        let (mut all, mut places) = (Vec::new(), BTreeMap::new());
        for number in numbers {
            places.entry(number).or_insert_with(|| {
                all.push(number);
                all.len() as u32 - 1
            });
        }
        Self { all, places }
    }

    fn place_of(&self, number: u32) -> u32 {
        self.places.get(&number).copied().expect("invariant: the numbers of all nodes were listed")
    }
}

fn put_number(bytes: &mut Vec<u8>, number: u32) {
    bytes.extend_from_slice(&number.to_le_bytes());
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    put_number(bytes, text.len() as u32);
    bytes.extend_from_slice(text.as_bytes());
}

/// The code of a value: its place among all values of its type.
fn code<T: PartialEq + Copy>(all: &[T], wanted: T) -> u8 {
    let place = all.iter().position(|item| *item == wanted);
    place.expect("invariant: all values are listed") as u8
}

fn item<T: Copy>(all: &[T], code: u8) -> Result<T> {
    all.get(usize::from(code)).copied().ok_or_else(|| malformed("it has an unknown code"))
}

fn malformed(why: &str) -> Error {
    Error::Malformed { what: "section of the graph", why: why.to_owned() }
}

/// The part of a section that was not read yet.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (array, left) = self.0.split_first_chunk().ok_or_else(|| malformed("it ends too early"))?;
        self.0 = left;
        Ok(*array)
    }

    fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    fn number(&mut self) -> Result<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn text_bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.number()? as usize;
        let (text, left) = self.0.split_at_checked(length).ok_or_else(|| malformed("it ends too early"))?;
        self.0 = left;
        Ok(text)
    }

    fn text(&mut self) -> Result<&'a str> {
        std::str::from_utf8(self.text_bytes()?).map_err(|_| malformed("a text is not UTF-8"))
    }

    /// Reads a title without decoding it: a kind and two names.
    fn title_bytes(&mut self) -> Result<&'a [u8]> {
        let before = self.0;
        self.byte()?;
        self.text_bytes()?;
        self.text_bytes()?;
        Ok(before.get(..before.len() - self.0.len()).unwrap_or_default())
    }

    fn title(&mut self) -> Result<Title> {
        let kind = match self.byte()? {
            0 => None,
            code => Some(item(&Kind::ALL, code - 1)?),
        };
        let [project, name] = [self.name()?, self.name()?];
        Ok(Title { kind, project, name })
    }

    fn name(&mut self) -> Result<Option<Name>> {
        let text = self.text()?;
        if text.is_empty() {
            return Ok(None);
        }
        Name::new(text).map(Some).map_err(|error| malformed(&error.to_string()))
    }

    /// Reads the slot of a node that is already in a graph.
    fn slot(&mut self, graph: &Graph) -> Result<Slot> {
        let slot = self.number()?;
        if (slot as usize) < graph.nodes.len() { Ok(slot) } else { Err(malformed("an edge leads nowhere")) }
    }

    fn role(&mut self) -> Result<Role> {
        item(&Role::ALL, self.byte()?)
    }
}
