"""The notices that the wheel and the image ship have the licences of what is compiled into the program."""

import subprocess
import sys

from program import ROOT


def test_the_notices_have_the_texts_of_crates_of_their_libraries_in_c_and_of_rust(tmp_path):
    subprocess.run([sys.executable, ROOT / "python/third_party.py", tmp_path / "notices"], check=True)
    _, *parts = (tmp_path / "notices").read_text(encoding="utf-8").split("=" * 100 + "\n")
    texts = {}
    for names, text in zip(parts[::2], parts[1::2], strict=True):
        texts |= {(name.split()[0], name.partition(": ")[2]): text for name in names.splitlines()}
    expected = {
        ("openssl-src", "openssl/LICENSE.txt"): "Apache License",
        ("rdkafka-sys", "librdkafka/LICENSES.txt"): "Magnus Edenhill",
        ("libz-sys", "src/zlib/LICENSE"): "Mark Adler",
        ("zstd-sys", "zstd/LICENSE"): "For Zstandard software",
        ("liblzma-sys", "xz/COPYING"): "liblzma",
        ("arrow", "NOTICE.txt"): "The Apache Software Foundation",
        ("tokio", "LICENSE"): "Tokio Contributors",
        ("raft-proto", "Cargo.toml, since it has no licence file"): "Licence: Apache-2.0",
    }
    assert {file: words for file, words in expected.items() if words not in texts.get(file, "")} == {}
    packages = {package for package, _ in texts}
    assert not packages & {"lineate", "proptest"}
    assert "\nthe standard library of rustc " in "\n".join(["", *parts[::2]])
