"""Checks an archive of `lineate evidence` or `lineate explain` with nothing but cbor2, blake3, cryptography and hashlib.

usage: python verify.py [FILE.zip] [VKEY]

Without a file, it checks evidence.cbor beside this script. VKEY is the public key that you trust, as `lineate ledger checkpoint --format json`
shows it; without one, the script prints the key that signed. It shares no code with Lineate: it is docs/formats/evidence.md written again.
"""

import base64
import datetime
import hashlib
import json
import pathlib
import re
import sys
import zipfile

import blake3
import cbor2
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

SEALED = "lineate 2026 sealed text v1"
EXPLAINED = "lineate 2026 explanation v1"
EXPLANATION = ("explanation.json", "explanation.salt")
HANDOVER = b"lineate 2026 signing key v1\0"
# The fields in which a record of each kind names those that it was made from (docs/formats/record.md).
MADE_FROM = {
    "source": [4], "view": [5], "service": [4], "load": [1, 2, 9], "seal": [1, 2, 8], "dataset": [3, 4, 5, 9, 15], "collection": [1],
    "run": [5], "run_event": [1, 2, 4], "model": [3], "evaluation": [1, 3], "promotion": [2],
}
# The field of each kind whose records folded evidence may lack.
FOLDED = {"collection": 1, "dataset": 9, "load": 2}


def expect(is_right: bool, problem: str) -> None:
    if not is_right:
        raise ValueError(problem)


def root_of(leaves: list[tuple[int, bytes]], start: int, end: int, proof: list[bytes]) -> bytes:
    """The root of a part of the tree. The proof has the hashes of all parts without a known leaf, the first one last."""
    if not leaves:
        expect(bool(proof), "the proof is too short")
        return proof.pop()
    if end - start == 1:
        # The root would not depend on a second one, such as a record behind the end of the ledger.
        expect(len(leaves) == 1, "a record is not in the ledger of the checkpoint")
        return leaves[0][1]
    middle = start + (1 << ((end - start - 1).bit_length() - 1))
    split = next((place for place, (index, _) in enumerate(leaves) if index >= middle), len(leaves))
    left = root_of(leaves[:split], start, middle, proof)
    return hashlib.sha256(b"\x01" + left + root_of(leaves[split:], middle, end, proof)).digest()


def check_entry(entry: bytes, record: bytes, texts: list, definitions: list) -> dict:
    """Checks that an entry names this record, and that the record commits to these texts and definitions."""
    fields = cbor2.loads(entry)
    kind = fields[2]
    record_id = blake3.blake3(record, derive_key_context=f"lineate 2026 record {kind} v2").digest()
    expect(record_id == fields[3], f"record {fields[1]} ({kind}) was changed")
    for salt, text in texts:
        commitment = blake3.blake3(salt + text, derive_key_context=SEALED).digest()
        expect(commitment in record, f"a text of record {fields[1]} ({kind}) was changed")
    for definition in definitions:
        expect(blake3.blake3(definition).digest() in record, f"the definition of record {fields[1]} was changed")
    return fields


def ids_in(value: object) -> set[bytes]:
    """The ids in a field of a record."""
    parts = value.values() if isinstance(value, dict) else value if isinstance(value, list) else []
    return {value} if isinstance(value, bytes) else {found for part in parts for found in ids_in(part)}


def check_complete(subject: bytes, entries: list, is_folded: bool = False) -> int:
    """Checks that no record is missing from which the subject was made. Returns how many records lack inputs, as folded evidence may."""
    closed = 0
    records = {fields[3]: (fields[2], record) for fields, _, record in entries}
    left, seen = [subject], {subject}
    while left:
        record_id = left.pop()
        expect(record_id in records, f"record b3:{record_id.hex()} is missing, from which this was made")
        kind, record = records[record_id]
        fields = cbor2.loads(record)[2]
        named = {key: ids_in(fields.get(key)) for key in MADE_FROM.get(kind, [])}
        if is_folded and kind in FOLDED:
            absent = {one for one in named[FOLDED[kind]] if one not in records}
            closed += bool(absent)
            named[FOLDED[kind]] -= absent
        found = set().union(*named.values()) - seen
        left += found
        seen |= found
    return closed


def accepted_gaps(entries: list, items: list) -> list[str]:
    """A line for each time that the source of a view went on although rows were lost or read again."""
    records = {fields[3]: cbor2.loads(record)[2] for fields, _, record in entries if fields[2] in ("view", "assertion")}
    gaps = [fields for fields, _, _ in entries if fields[2] == "assertion" and records[fields[3]][2] == "source_gap"]
    sealed = [pair for item in items for pair in item[2]] if gaps else []
    texts = {blake3.blake3(salt + text, derive_key_context=SEALED).digest(): text for salt, text in sealed}
    lines = []
    for fields in gaps:
        gap = records[fields[3]]
        view, text = records.get(gap[1], {}).get(1, "a view"), texts.get(gap.get(3))
        time = datetime.datetime(1970, 1, 1) + datetime.timedelta(microseconds=fields[4])
        what = "" if text is None else f": {text.decode(errors='replace')!r}"
        lines.append(f"{view} may lack or repeat rows, because a gap in its source was accepted at {time:%Y-%m-%dT%H:%M:%S.%fZ}{what}")
    return lines


def explained(subject: bytes, entries: list, items: list, explanation: bytes, salt: bytes) -> list[str]:
    """Checks that a record about the model commits to the explanation. Returns what that proves."""
    wanted = f"b3:{blake3.blake3(bytes.fromhex(salt.decode()) + explanation, derive_key_context=EXPLAINED).hexdigest()}".encode()
    sealed = [pair for item in items for pair in item[2] if pair[1] == wanted]
    commitments = {blake3.blake3(own + text, derive_key_context=SEALED).digest() for own, text in sealed}
    records = [(fields, cbor2.loads(record)[2]) for fields, _, record in entries if fields[2] in ("assertion", "model")]
    said = [(fields, record) for fields, record in records if fields[2] == "assertion" and record[2] == "explanation"]
    found = [fields for fields, record in said if record[1] == subject and record.get(3) in commitments]
    expect(bool(found), "explanation.json is not the explanation that the ledger has a record of")
    document = json.loads(explanation)
    models = [f"{record[0]}/{record[1]}@v{record[2]}" for fields, record in records if fields[2] == "model" and fields[3] == subject]
    expect(models == [document["model"]], "explanation.json is about another model")
    present = {f"b3:{fields[3].hex()}" for fields, _, _ in entries}
    for record_id in document.get("records", []):
        expect(record_id in present, f"record {record_id} is missing, which the explanation names")
    time = datetime.datetime(1970, 1, 1) + datetime.timedelta(microseconds=found[0][4])
    return [
        f"the store stated explanation.json about prediction {document['prediction_id']!r} of {models[0]} at {time:%Y-%m-%dT%H:%M:%S.%fZ}",
        "that does not prove what the model computed, or that its service logged the truth",
        *warnings_of(document),
    ]


def warnings_of(document: dict) -> list[str]:
    """What an intact explanation says against its prediction, and what its archive lacks."""
    features, lines = document["features"], []
    for field, state, what in [
        ("withdrawn", True, "came from rows that were withdrawn"),
        ("withdrawn", None, "may have come from rows that were withdrawn"),
        ("matches", False, "differed when the lookup was repeated"),
        ("matches", None, "could not be compared with the stored rows"),
    ]:
        if names := [name for name, feature in features.items() if feature[field] is state]:
            lines.append(f"{len(names)} of {len(features)} values {what}: {', '.join(names)}")
    if document.get("model_warning"):
        lines.append(document["model_warning"])
    if document.get("log_withdrawn"):
        lines.append("this prediction was withdrawn from its log")
    if document.get("lacks_records", True):
        lines.append("the archive may lack records of loads, files and withdrawals behind the values")
    return lines


def explanation_in(folder: pathlib.Path | zipfile.Path) -> list[bytes] | None:
    """The contents of the files `EXPLANATION`, if anything in the archive is about a prediction. The page must have the same."""
    page = (folder / "index.html").read_bytes() if (folder / "index.html").exists() else b""
    copies = re.findall(rb'<script id="explanation\.(?:json|salt)"[^>]*>([^<]*)<', page)
    if not any(copies) and not any((folder / name).exists() for name in EXPLANATION):
        return None
    for name in EXPLANATION:
        expect((folder / name).exists(), f"{name} is missing")
    contents = [(folder / name).read_bytes() for name in EXPLANATION]
    # Pages of earlier releases have no copy.
    expect(copies in ([], [base64.b64encode(one) for one in contents]), "index.html and explanation.json have different explanations")
    return contents


def keys_of(entries: list) -> list[dict]:
    """The keys that sign this ledger, oldest first: that of entry 0, if it has one, and those that follow on it."""
    keys, last = [], None
    for fields, _, record in entries:
        if fields[1] != 0 and fields[2] != "signing_key":
            continue
        named = cbor2.loads(record)[2]
        if fields[2] == "genesis":
            named = {0: named[4]} if 4 in named else {}
        # A restored ledger also has the keys of the earlier one.
        if 0 in named and named.get(1) == last:
            keys.append(named)
            last = fields[3]
    return keys


def signed_by(keys: list[dict], note: str, trusted: str | None) -> str:
    """The key that signed a checkpoint. Follows the keys of the ledger from the trusted one on."""
    text, _, signatures = note.rpartition("\n\n")
    origin = text.split("\n")[0]
    if not keys or not signatures:
        expect(trusted is None, "the checkpoint is not signed")
        return ""
    vkeys = []
    for key in (key[0] for key in keys):
        key_id = hashlib.sha256(f"{origin}\n\x01".encode() + key).hexdigest()[:8]
        vkeys.append(f"{origin}+{key_id}+{base64.b64encode(bytes([1]) + key).decode()}")
    expect(trusted is None or trusted in vkeys, "the trusted key is not one of this ledger")
    log = bytes.fromhex(origin[-36:].replace("-", ""))
    for before, key in list(zip(keys, keys[1:]))[vkeys.index(trusted) if trusted else len(keys) :]:
        expect(2 in key, "the trusted key did not sign that another one took its place")
        Ed25519PublicKey.from_public_bytes(before[0]).verify(key[2], HANDOVER + log + key[0])
    signature = next(line.split()[2] for line in signatures.splitlines() if line.startswith(f"\u2014 {origin} "))
    Ed25519PublicKey.from_public_bytes(keys[-1][0]).verify(base64.b64decode(signature)[4:], f"{text}\n".encode())
    return vkeys[-1]


def check(data: bytes, trusted: str | None = None, explanation: list[bytes] | None = None) -> str:
    """`explanation` has the contents of the files `EXPLANATION`, if the archive has them."""
    evidence = cbor2.loads(data)
    expect(evidence[0] in (1, 2), "this script reads versions 1 and 2")
    _, size, root = evidence[2].split("\n")[:3]
    entries = [(check_entry(*parts), parts[0], parts[1]) for parts in evidence[3]]
    leaves = [(fields[1], hashlib.sha256(b"\x00" + entry).digest()) for fields, entry, _ in entries]
    expect(all(one[0] < two[0] for one, two in zip(leaves, leaves[1:])), "the entries are not in order")
    proof = list(evidence[4])[::-1]
    expect(root_of(leaves, 0, int(size), proof) == base64.b64decode(root) and not proof, "these are not the records of the checkpoint")
    closed = check_complete(evidence[1], entries, evidence[0] == 2)
    signer = signed_by(keys_of(entries), evidence[2], trusted)
    head = f"{size}:{base64.b64decode(root).hex()}"
    lines = [f"{len(entries)} records are unchanged, in the ledger {head}", f"signed by {signer}" if signer else "not signed"]
    if closed:
        lines.append(f"loads and files behind {closed} records are left out and not checked; the ids of these records commit to them")
    if explanation:
        lines += explained(evidence[1], entries, evidence[3], *explanation)
    else:
        # Only the archive of a prediction has the record of an explanation about its subject.
        said = [cbor2.loads(record)[2] for fields, _, record in entries if fields[2] == "assertion"]
        expect(not any(one[2] == "explanation" and one[1] == evidence[1] for one in said), "explanation.json is missing")
        if any(fields[2] == "model" and fields[3] == evidence[1] for fields, _, _ in entries):
            lines.append("this is the evidence of a model, and proves nothing about any prediction")
    return "\n".join(lines + accepted_gaps(entries, evidence[3]))


def main() -> int:
    path = pathlib.Path(sys.argv[1]) if len(sys.argv) > 1 else pathlib.Path(__file__).with_name("evidence.cbor")
    try:
        if zipfile.is_zipfile(path):
            folder = zipfile.Path(path)
            names = folder.root.namelist()
            expect(len(names) == len(set(names)), "the archive has two files with one name")
            data = (folder / "evidence.cbor").read_bytes()
        else:
            folder, data = path.parent, path.read_bytes()
        print(check(data, sys.argv[2] if len(sys.argv) > 2 else None, explanation_in(folder)))
    except (ValueError, LookupError, TypeError, EOFError, StopIteration, InvalidSignature, OSError, zipfile.BadZipFile) as error:
        print(f"not intact: {str(error) or 'a signature is wrong'}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
