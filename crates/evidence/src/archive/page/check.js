// Checks evidence (docs/formats/evidence.md): that every record is the one its id names, and that all of them are in the ledger of the
// checkpoint. Nothing here trusts what the page says about them.

const SEALED = 'lineate 2026 sealed text v1';
const hash = new Uint8Array(HASH);

/** Reads evidence and checks all hashes. Throws if anything does not match. */
function check(bytes) {
  const reader = new Reader(bytes);
  reader.expect(5, 5);
  reader.expect(0, 0);
  const version = reader.size(0);
  if (version !== 1 && version !== 2) throw new Error('this page reads versions 1 and 2');
  reader.expect(0, 1);
  const subject = reader.read();
  reader.expect(0, 2);
  const checkpoint = readCheckpoint(reader.read());
  reader.expect(0, 3);
  const evidence = new Evidence(bytes, reader.size(4));
  const { count } = evidence;
  const leaves = new Uint8Array(count * HASH);
  for (let i = 0; i < count; i++) readEntry(reader, evidence, leaves, i);
  reader.expect(0, 4);
  const proof = { reader, left: reader.size(4) };
  const tree = { leaves, sequences: evidence.sequences, proof };
  rootOf(tree, 0, count, 0, checkpoint.size, hash, 0, 0);
  if (proof.left || reader.at !== bytes.length || !isAt(checkpoint.root, 0, hash, 0)) {
    throw new Error('the records are not those of the checkpoint: one was changed, added, or left out of the proof');
  }
  evidence.checkpoint = checkpoint;
  evidence.subject = evidence.named(subject);
  if (!evidence.subject) throw new Error('the record that this is about is missing');
  evidence.isFolded = version === 2;
  checkComplete(evidence);
  return evidence;
}

// The fields in which a record of each kind names those that it was made from (docs/formats/record.md).
const MADE_FROM = {
  source: [4], view: [5], service: [4], load: [1, 2, 9], seal: [1, 2, 8], dataset: [3, 4, 5, 9, 15], collection: [1],
  run: [5], run_event: [1, 2, 4], model: [3], evaluation: [1, 3], promotion: [2],
};
// The field of each kind whose records folded evidence may lack.
const FOLDED_FIELD = { collection: 1, dataset: 9, load: 2 };

/** Checks that no record is missing from which the subject was made. */
function checkComplete({ bytes, count, kinds, records: { index, starts }, subject, isFolded }) {
  let mayLack = false;
  const seen = new Uint8Array(count);
  const left = [subject.number];
  const find = (at) => {
    const number = index.slots[index.slot(bytes, at)];
    if (number < 0 && mayLack) return;
    if (number < 0) throw new Error(`record b3:${hex(bytes, at, at + HASH)} is missing, from which this was made`);
    if (!seen[number]) left.push(number);
    seen[number] = 1;
  };
  while (left.length) {
    const number = left.pop();
    const reader = new Reader(bytes, starts[number]);
    reader.expect(5, 3);
    // Version and kind with their keys, and the key of the fields.
    for (let i = 0; i < 5; i++) pass(reader);
    for (let fields = reader.size(5); fields; fields--) {
      const key = reader.size(0);
      mayLack = isFolded && FOLDED_FIELD[kinds[number]] === key;
      pass(reader, MADE_FROM[kinds[number]]?.includes(key) ? find : undefined);
    }
  }
}

/** Moves past a value, and calls `find` with the place of each hash in it. */
function pass(reader, find) {
  const type = reader.bytes[reader.at] >> 5;
  const size = reader.size(type);
  if (type === 2 && size === HASH) find?.(reader.at);
  if (type === 2 || type === 3) reader.skip(size);
  if (type > 3) for (let left = type === 5 ? 2 * size : size; left; left--) pass(reader, find);
}

/** Reads an entry with its record and their texts: `[entry, record, [[salt, text], ...], [definition, ...]]`. */
function readEntry(reader, evidence, leaves, i) {
  const { bytes, sequences } = evidence;
  reader.expect(4, 4);
  const length = reader.size(2);
  const entryEnd = reader.at + length;
  sha256(0, bytes, reader.at, entryEnd, leaves, i * HASH);
  // The five fields of an entry, in order: version, sequence number, kind, record, commit time.
  reader.expect(5, 5);
  reader.skip(3);
  const sequence = reader.size(0);
  reader.skip(1);
  const kind = reader.read();
  reader.skip(1);
  reader.expect(2, HASH);
  const id = reader.at;
  reader.skip(HASH + 1);
  const time = reader.read();
  const changed = (what) => new Error(`${what} of entry ${sequence} (${kind}) was changed`);
  if (reader.at !== entryEnd || (i && sequences[i - 1] >= sequence)) throw changed('the order');

  const [start, end] = part(reader);
  blake3(bytes, start, end, `lineate 2026 record ${kind} v2`, hash, 0);
  if (!isAt(bytes, id, hash, 0) || evidence.records.add(hash, start, end) !== i) throw changed('the record');
  sequences[i] = sequence;
  evidence.times[i] = time;
  evidence.kinds[i] = kind;

  for (let left = reader.size(4); left; left--) {
    reader.expect(4, 2);
    reader.expect(2, HASH);
    const salt = reader.at;
    reader.skip(HASH);
    const [text, textEnd] = part(reader);
    blake3(joined(bytes, salt, text, textEnd), 0, HASH + textEnd - text, SEALED, hash, 0);
    if (!contains(bytes, start, end)) throw changed('a text');
    evidence.texts.add(hash, text, textEnd);
  }
  for (let left = reader.size(4); left; left--) {
    const [definition, definitionEnd] = part(reader);
    blake3(bytes, definition, definitionEnd, '', hash, 0);
    if (!contains(bytes, start, end)) throw changed('the definition');
    evidence.definitions.add(hash, definition, definitionEnd);
  }
}

/** Reads where a byte string begins and ends. */
function part(reader) {
  const length = reader.size(2);
  const start = reader.at;
  return [start, reader.skip(length)];
}

let scratch = new Uint8Array(1024);

/** A salt and a text behind each other, in an array that is used again. */
function joined(bytes, salt, text, end) {
  if (scratch.length < HASH + end - text) scratch = new Uint8Array(2 * (HASH + end - text));
  for (let i = 0; i < HASH; i++) scratch[i] = bytes[salt + i];
  for (let i = text; i < end; i++) scratch[HASH + i - text] = bytes[i];
  return scratch;
}

/** Whether a part of `bytes` has the last hash somewhere. */
function contains(bytes, start, end) {
  for (let at = start; at + HASH <= end; at++) if (bytes[at] === hash[0] && isAt(bytes, at, hash, 0)) return true;
  return false;
}

// The two children of a node at each depth of the tree.
const children = new Uint8Array(64 * 2 * HASH);

/** Writes the root of the leaves from `start` to `end` of the tree to `target`. Those from `from` to `to` in the archive are known. */
function rootOf(tree, from, to, start, end, target, at, depth) {
  const { leaves, sequences, proof } = tree;
  if (from === to) {
    if (!proof.left) throw new Error('the proof is too short');
    proof.left -= 1;
    proof.reader.expect(2, HASH);
    for (let i = 0; i < HASH; i++) target[at + i] = proof.reader.bytes[proof.reader.at + i];
    proof.reader.skip(HASH);
    return;
  }
  if (end - start <= 1) {
    // The root would not depend on a second one, such as a record behind the end of the ledger.
    if (to - from > 1) throw new Error('a record is not in the ledger of the checkpoint');
    for (let i = 0; i < HASH; i++) target[at + i] = leaves[from * HASH + i];
    return;
  }
  let half = 1;
  while (half * 2 < end - start) half *= 2;
  let split = from;
  for (let high = to; split < high; ) {
    const middle = (split + high) >> 1;
    if (sequences[middle] < start + half) split = middle + 1;
    else high = middle;
  }
  const left = depth * 2 * HASH;
  rootOf(tree, from, split, start, start + half, children, left, depth + 1);
  rootOf(tree, split, to, start + half, end, children, left + HASH, depth + 1);
  sha256(1, children, left, left + 2 * HASH, target, at);
}

function readCheckpoint(note) {
  const end = note.lastIndexOf('\n\n') + 1;
  const [origin, size, root] = note.slice(0, end).split('\n');
  return { text: note.slice(0, end), signatures: note.slice(end + 1), origin, size: Number(size), root: fromBase64(root) };
}
