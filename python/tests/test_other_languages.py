"""The examples in Go, Java and TypeScript: the commands of their page, their linters, and the rows that they log."""

import contextlib
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import installed
import lineate
import manual
import pytest
from program import ROOT, Server, copied, environment, serving

PAGE = (ROOT / "docs/integrate/protocols.md").read_text()
SOURCES = {"Go": "main.go", "Java": "src/main/java/Predict.java", "TypeScript": "predict.ts"}
GENERATED = shutil.ignore_patterns("lineatepb", "target", "build", "lineate.d.ts", "node_modules")
BUILD_DEADLINE_S = 900
"""The first build downloads and compiles all dependencies."""
LOGGED = [(7, 50.0, 0.1), (8, 0.0, 0.9), (99, None, 0.5)]


def section(language: str) -> str:
    return PAGE.split(f"\n### {language}\n")[1].split("\n##")[0]


@dataclass
class Example:
    directory: Path
    server: Server
    variables: dict[str, str]

    def run(self, command: str, **more: str) -> subprocess.CompletedProcess:
        return subprocess.run(
            ["bash", "-o", "pipefail", "-c", command.replace("127.0.0.1:7401", self.server.address)],
            cwd=self.directory,
            env=self.variables | more,
            capture_output=True,
            text=True,
            timeout=BUILD_DEADLINE_S,
        )

    def output(self, command: str, **more: str) -> str:
        ended = self.run(command, **more)
        assert ended.returncode == 0, f"{command}\n{ended.stdout}{ended.stderr}"
        # Some builds of Maven reset the colour, even in a pipe.
        return ended.stdout.replace("\x1b[0m", "")

    def logged(self, token: str | None = None) -> list[tuple]:
        statement = """SELECT customer_id, daily_spent, output FROM churn_predictions
            WHERE model = 'shop/churn@v1' AND service = 'shop/churn_features@v1' ORDER BY customer_id"""
        with lineate.connect(self.server.address, token=token) as store:
            return [tuple(row.values()) for row in store.sql(statement).to_arrow().to_pylist()]


@pytest.fixture(scope="module")
def trained(tmp_path_factory) -> Path:
    """The store that the guide about models leaves."""
    reader = manual.Reader(tmp_path_factory.mktemp("guides"))
    reader.follow(ROOT / "docs/start/models.md")
    return reader.directory / "start-models/store"


@pytest.fixture
def follow(trained, tmp_path):
    """Follows the page for a language in a copy of its example, and then runs the example with access control."""

    def follow(language: str, **variables: str) -> Example:
        directory = tmp_path / "examples" / language.lower()
        shutil.copytree(ROOT / "examples" / language.lower(), directory, ignore=GENERATED)
        shutil.copytree(ROOT / "proto", tmp_path / "proto")
        copied(trained, tmp_path / "store")
        example = Example(directory, stack.enter_context(serving(tmp_path)), environment(**variables))
        # The page marks these commands as not run, because they need the directory of the example.
        (block,) = re.findall(r"```console\n(.*?)```", section(language), re.S)
        steps = manual.commands(block, 0)
        for step in steps:
            printed = example.output(step.text)
            assert manual.agrees(step.shown, printed), f"{step.text}{printed}"
        assert example.logged() == LOGGED

        # The example still scores with the first version, so it must log under that one.
        version = example.server.client.json("model", "register", "churn", "--dataset", "churn_training@v1")["version"]
        example.server.client.json("model", "promote", f"churn@v{version}", "production")

        operator = example.server.client.json("access", "grant", "ann", "--role", "operate")["token"]
        grant = ["access", "grant", "web", "--role", "write", "--format", "json"]
        writer = example.server.client.run(*grant, env=environment(LINEATE_TOKEN=operator)).document()["token"]
        refused = example.run(steps[-1].text)
        assert refused.returncode != 0 and "token" in refused.stdout + refused.stderr
        example.output(steps[-1].text, LINEATE_TOKEN=writer)
        assert example.logged(operator) == [row for row in LOGGED for _ in range(2)]
        return example

    with contextlib.ExitStack() as stack:
        yield follow


@pytest.mark.long
def test_go(follow, tmp_path):
    go = installed.go(ROOT / "examples/go")
    if not go:
        pytest.skip("skip[no-go]: the example needs Go 1.27, or micromamba to install it")
    protoc = tmp_path / "bin/protoc"
    protoc.parent.mkdir()
    protoc.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m grpc_tools.protoc "$@"\n')
    protoc.chmod(0o755)
    example = follow("Go", PATH=f"{protoc.parent}:{go.parent}:{environment()['PATH']}", CGO_ENABLED="0")
    assert example.output('"$(go env GOROOT)/bin/gofmt" -l *.go && go vet .') == ""


@pytest.mark.long
def test_java(follow):
    """`pom.xml` makes every warning of the compiler an error."""
    if not (shutil.which("javac") and shutil.which("mvn")):
        pytest.skip("skip[no-java]: the example needs Java and Maven")
    follow("Java", MAVEN_OPTS=f"{environment().get('MAVEN_OPTS', '')} -XX:TieredStopAtLevel=1")


@pytest.mark.long
def test_typescript(follow):
    if not shutil.which("npm"):
        pytest.skip("skip[no-npm]: the example needs Node and npm")
    if not shutil.which("curl"):
        pytest.skip("skip[no-curl]: the example downloads the document with curl")
    example = follow("TypeScript")
    (example.directory / "other_routes.ts").write_text("""
        import createClient from "openapi-fetch";
        import type { paths } from "./lineate.js";
        const lineate = createClient<paths>();
        const params = { path: { view: "daily" } };
        await lineate.POST("/v1/push/{view}", { params, body: { customer_id: 7 } });
        await lineate.POST("/v1/push/{view}", { params, body: [{ customer_id: 7 }] });
        const { data } = await lineate.POST("/v1/sql", { body: { statement: "SELECT 1 AS one" } });
        console.log(data?.rows[0].one === 1);
    """)
    example.output("npx tsc --strict --noEmit")


@pytest.mark.parametrize("language", SOURCES)
def test_the_code_on_the_page_is_that_of_the_example(language):
    (shown,) = re.findall(rf"```{language.lower()}\n(.*?)```", section(language), re.S)
    source = " ".join((ROOT / "examples" / language.lower() / SOURCES[language]).read_text().split())
    assert [part for part in shown.split("\n...\n") if " ".join(part.split()) not in source] == []
