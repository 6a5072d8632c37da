# Builds the Python wheels of a release, each with the program and the package, and tries them.
name: wheels
on:
  workflow_dispatch:
  push:
    tags: ["v*"]
permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          # As in xtask/src/wheel.rs.
          - {system: ubuntu-latest, target: x86_64, linker: "-- -Clink-arg=-Wl,--icf=all"}
          - {system: ubuntu-24.04-arm, target: aarch64}
          - {system: macos-latest, target: aarch64}
          - {system: macos-15-intel, target: x86_64}
          - {system: windows-latest, target: x64}
    runs-on: ${{ matrix.system }}
    steps:
      # The program includes text files, which must be the same on all systems.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: python python/third_party.py python/LICENSE-THIRD-PARTY.txt
      - uses: PyO3/maturin-action@v1
        with:
          working-directory: python
          target: ${{ matrix.target }}
          manylinux: "2_28"
          # OpenSSL is configured with modules of Perl that the image lacks.
          before-script-linux: dnf install --assumeyes perl-core
          args: --release --features vendored-openssl --compression-level 9 --out dist ${{ matrix.linker }}
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-${{ matrix.system }}
          path: python/dist/*.whl

  # What differs between systems. The gate runs these tests on Linux.
  os:
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
    runs-on: ${{ matrix.system }}
    steps:
      - uses: actions/checkout@v4
      - run: cargo test --locked --package lineate-os

  install:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-latest, ubuntu-24.04-arm, macos-latest, windows-latest]
        python: ["3.12", "3.13", "3.14", "3.15"]
    runs-on: ${{ matrix.system }}
    steps:
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@v4
        with:
          name: wheel-${{ matrix.system }}
      - run: pip install ./*.whl pandas
        shell: bash
      - run: python -c "import lineate; print(lineate.View('v', 'e', dict(x='int64')))"
      - run: lineate demo --data-dir store
      # Other processes open the store again.
      - run: lineate verify --data-dir store
      - run: pip install uv && uvx --from ./*.whl lineate demo --data-dir other
        shell: bash
      - name: Serve the store to Python
        shell: bash
        run: |
          lineate serve --data-dir store &
          trap 'kill $!' EXIT
          curl --fail --retry 30 --retry-delay 1 --retry-all-errors http://127.0.0.1:7401/health/ready
          python -c "import lineate; print(lineate.connect().verify())"
