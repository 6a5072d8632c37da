"""The services of one project select features that another project shares."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import lineate
import pandas as pd
import pytest
from program import Lineate, free_port, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

TENURE, SEGMENT, SECRET = (f"{{name: {name}, type: int64}}" for name in ("tenure", "segment", "secret"))
LABELS = pd.DataFrame({"id": [7], "time": pd.to_datetime(["2024-02-01"], utc=True)})
REVOKED = "no longer shares"


class Teams:
    """The projects `crm_NAME` and `fraud_NAME`. The first shares `tenure` and `segment`, but not `secret`."""

    def __init__(self, admin: Lineate, name: str) -> None:
        self.admin, self.crm, self.fraud = admin, f"crm_{name}", f"fraud_{name}"
        self.view, self.risk = f"{self.crm}/profile", f"{self.fraud}/risk"
        self.define(TENURE, SEGMENT, SECRET)
        admin.write("profile.csv", "id,at,tenure,segment,secret\n7,2024-01-01T00:00:00Z,12,7,99\n")
        admin.json("ingest", self.view, "profile.csv")
        self.share("tenure,segment")

    def define(self, *features: str, more: str = "") -> str:
        view = f"{{name: profile, entity: customer, event_time: at, {more} features: [{', '.join(features)}]}}"
        entity = "{name: customer, keys: [{name: id, type: int64}]}"
        text = f"project: {self.crm}\nentities: [{entity}]\nviews: [{view}]"
        return str(self.admin.json("apply", "-", "--yes", stdin=text))

    def aggregate(self, aggregate: str) -> None:
        """Defines a view with the feature `n_90d`, over one event."""
        events = f"{{name: calls, entity: customer, event_time: at, identity: row, features: [{TENURE}, {SECRET}]}}"
        view = f"{{name: sums, entity: customer, events: calls, aggregates: [{{name: n, {aggregate}, over: [90d]}}]}}"
        self.admin.json("apply", "-", "--yes", stdin=f"project: {self.crm}\nviews: [{events}, {view}]")
        self.admin.json("ingest", f"{self.crm}/calls", "profile.csv")
        self.view = f"{self.crm}/sums"

    def service(self, features: str) -> str:
        return f"project: {self.fraud}\nservices: [{{name: risk, features: [{features.replace('crm', self.crm)}]}}]"

    def select(self, features: str) -> None:
        self.admin.json("apply", "-", "--yes", stdin=self.service(features))

    def refused_selection(self, features: str, kind: str = "invalid") -> str:
        return self.admin.refused("apply", "-", stdin=self.service(features), kind=kind)

    def share(self, features: str) -> dict:
        return self.admin.json("access", "share", self.view, "--with", self.fraud, "--features", features)

    def unshare(self, *options: str) -> dict:
        return self.admin.json("access", "unshare", self.view, "--with", self.fraud, *options)

    def refused_lookup(self) -> str:
        return self.admin.refused("get", self.risk, "--entity", "id=7", kind="conflict")

    def values(self) -> dict:
        with connected(self.admin, self.fraud) as store:
            return looked_up(store)

    def consumer(self) -> Lineate:
        token = self.admin.json("access", "grant", self.fraud, "--role", "operate", "--project", self.fraud)["token"]
        return Lineate(self.admin.directory, (*self.admin.target[:2], "--token", token))


def connected(program: Lineate, project: str) -> lineate.Store:
    options = dict(zip(program.target[::2], program.target[1::2], strict=True))
    return lineate.connect(options["--addr"], token=options.get("--token"), project=project)


def looked_up(store: lineate.Store) -> dict:
    return store.get("risk", {"id": [7]}).to_pandas().filter(like="__").iloc[0].to_dict()


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lineate]:
    with serving(tmp_path_factory.mktemp("shares")) as server:
        server.client.json("apply", "-", stdin="project: first\nentities: [{name: nothing}]")
        token = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        yield Lineate(server.directory, ("--addr", server.address, "--token", token))


def test_a_consumer_reads_shared_features_until_they_are_revoked(admin: Lineate) -> None:
    teams = Teams(admin, "revoked")
    consumer = teams.consumer()
    with connected(consumer, teams.fraud) as store:
        store.apply(lineate.Service("risk", [f"{teams.view}.*"]))
        assert looked_up(store) == {"profile__tenure": 12, "profile__segment": 7}
        made = store.training_set(LABELS, "risk", name="train", time="time")
        store.promote(store.register_model("scorer", datasets=[made]), "production")
        assert f"{teams.view}@v1" in str(consumer.json("show", f"service:{teams.risk}"))
        with pytest.raises(lineate.InvalidError, match="shared by another project"):
            store.training_set(LABELS, "risk", time="time", targets={"y": lineate.Target("profile.secret", "1d")})

        plan = teams.unshare("--features", "tenure", "--plan")
        assert plan == {
            "view": teams.view,
            "with": teams.fraud,
            "features": ["segment"],
            "services": [f"service:{teams.risk}@v1"],
            "models": [f"model:{teams.fraud}/scorer@production"],
            "datasets": [f"dataset:{teams.fraud}/train@v1"],
            "applied": False,
        }
        assert looked_up(store)["profile__tenure"] == 12
        assert teams.unshare("--features", "tenure") == plan | {"applied": True}
        for read in (
            lambda: looked_up(store),
            lambda: store.training_set(LABELS, "risk", name="later", time="time"),
            lambda: store.get_batch("risk", LABELS[["id"]]).to_pandas(),
            lambda: store.preview(LABELS, service="risk", time="time"),
        ):
            with pytest.raises(lineate.ConflictError, match=REVOKED):
                read()
        assert list(made.to_pandas()["profile__tenure"]) == [12]
        admin.verified()

        teams.define(TENURE, SEGMENT, SECRET, "{name: later, type: int64}")
        teams.share("tenure")
        assert looked_up(store)["profile__tenure"] == 12
    query = f"SELECT action, features FROM system.grants WHERE shared_with = '{teams.fraud}' ORDER BY time"
    changes = consumer.run("sql", query, "--csv").stdout.splitlines()[1:]
    assert changes == ['share,"segment, tenure"', "unshare,tenure", "share,tenure"]


def test_verifying_after_a_revocation_says_nothing_about_later_rows(admin: Lineate) -> None:
    teams = Teams(admin, "verified")
    teams.select("crm/profile.tenure")
    consumer = teams.consumer()
    with connected(consumer, teams.fraud) as store:
        store.training_set(LABELS, "risk", name="train", time="time")

    def report() -> dict:
        found = consumer.json("verify", f"dataset:{teams.fraud}/train@v1")
        return {field: value for field, value in found.items() if field not in ("head", "root", "size")}

    before = report()
    teams.unshare()
    admin.write("later.csv", "id,at,tenure,segment,secret\n7,2024-01-02T00:00:00Z,13,8,98\n")
    admin.json("ingest", teams.view, "later.csv")
    assert report() == before


def test_private_features_look_like_missing_ones(admin: Lineate) -> None:
    """`secret` and `sekret` are equally close to `segment`, so both get the same suggestion."""
    teams = Teams(admin, "private")
    for selection in (
        "crm/profile.NAME",
        "{view: crm/profile, exclude: [NAME]}",
        "crm/profile.tenure, {view: crm/profile, features: [NAME], hidden: true}",
        "crm/profile.tenure, {view: crm/profile, as: other, keys: {id: profile.NAME}}",
    ):
        private, missing = (teams.refused_selection(selection.replace("NAME", name)) for name in ("secret", "sekret"))
        assert private.replace("secret", "sekret") == missing
    consumer = teams.consumer()
    for words in (("search", "profile"), ("access", "shares"), ("sql", "SELECT * FROM system.features", "--csv")):
        found = consumer.run(*words).stdout
        assert "tenure" in found and "secret" not in found, found
    for action in ("share", "unshare"):
        run = consumer.run("access", action, teams.view, "--with", teams.fraud, "--features", "tenure")
        assert run.code == 1 and "needs the role `operate`" in run.stderr, run
    teams.unshare()
    private, missing = teams.refused_selection("crm/profile.*"), teams.refused_selection("crm/profilx.*")
    assert private.replace("profile", "profilx") == missing


def test_a_feature_that_only_supplies_a_key_can_be_revoked(admin: Lineate) -> None:
    teams = Teams(admin, "keys")
    teams.select("crm/profile.tenure, {view: crm/profile, as: other, features: [tenure], keys: {id: profile.segment}}")
    assert teams.values() == {"profile__tenure": 12, "other__tenure": 12}
    assert teams.unshare("--features", "segment")["services"] == [f"service:{teams.risk}@v1"]
    assert REVOKED in teams.refused_lookup()
    admin.json("retire", f"service:{teams.risk}", "--yes")


def test_a_share_follows_a_rename_but_not_a_reused_name(admin: Lineate) -> None:
    teams, months = Teams(admin, "renamed"), "{name: months, type: int64, was: tenure}"
    teams.select("crm/profile.tenure")
    assert f"{teams.risk}@v1 stays on profile@v1" in teams.define(months, SEGMENT, SECRET)
    teams.define(months, SEGMENT, "{name: tenure, type: int64, was: secret}")
    assert teams.values() == {"profile__tenure": 12}
    teams.select("crm/profile.*")
    assert teams.values() == {"profile__months": 12, "profile__segment": 7}
    teams.define(months)
    teams.define(months, SEGMENT)
    assert "is not in view" in teams.refused_selection("crm/profile.segment")
    assert len(teams.unshare("--features", "months")["services"]) == 2


def test_sharing_again_opens_no_aggregate_that_was_defined_meanwhile(admin: Lineate) -> None:
    teams = Teams(admin, "meanwhile")
    teams.aggregate("sum: tenure")
    teams.share("n_90d")
    teams.select("crm/sums.n_90d")
    teams.unshare()
    teams.aggregate("sum: secret")
    teams.aggregate("sum: tenure")
    teams.share("n_90d")
    assert "does not exist" in teams.refused_selection("crm/sums@v2.n_90d")
    teams.select("crm/sums.n_90d")


def test_a_failed_expression_of_a_shared_aggregate_is_not_quoted(admin: Lineate) -> None:
    teams = Teams(admin, "failed")
    teams.aggregate("sum: secret * 9223372036854775807")
    teams.share("n_90d")
    teams.select("crm/sums.n_90d")
    with connected(admin, teams.fraud) as store, pytest.warns(lineate.DataWarning) as warned:
        store.training_set(LABELS, "risk", time="time")
    said = " ".join(str(one.message) for one in warned)
    assert "was null instead" in said and "secret" not in said, said


def test_a_consumer_cannot_make_the_owner_write_to_an_unused_version(admin: Lineate) -> None:
    teams = Teams(admin, "unused")
    teams.select("crm/profile.tenure")
    teams.define(TENURE, SEGMENT, "{name: secret, type: string}")
    teams.select("crm/profile@v1.*")
    rows = admin.write("texts.csv", "id,at,tenure,segment,secret\n7,2024-01-02T00:00:00Z,13,7,text\n")
    assert f"while {teams.risk}@v1 reads it" in admin.refused("ingest", teams.view, rows)
    admin.json("retire", f"service:{teams.risk}", "--yes")
    assert "no longer in use" in teams.refused_selection("crm/profile@v1.tenure")
    admin.json("ingest", teams.view, rows)


def test_removals_stay_in_their_project(admin: Lineate) -> None:
    teams = Teams(admin, "removed")
    teams.select("crm/profile.tenure")
    teams.define(TENURE)
    for words in (("retire", f"view:{teams.view}@v1"), ("remove", f"view:{teams.view}", "--cascade")):
        assert f"service:{teams.risk}@v1" in admin.refused(*words, "--yes", kind="conflict")
    admin.json("remove", f"project:{teams.fraud}", "--cascade", "--yes")
    admin.json("remove", f"view:{teams.view}", "--yes")
    teams.define(TENURE)
    assert "does not exist" in teams.refused_selection("crm/profile.tenure")


def test_a_consumer_cannot_prolong_the_retention(admin: Lineate) -> None:
    teams = Teams(admin, "retention")
    teams.select("crm/profile.tenure")
    plan = teams.define(TENURE, SEGMENT, SECRET, more="ttl: 20000d, retention: 20000d,")
    assert "it no longer answers" in plan
    assert "needs rows for longer" in teams.refused_lookup()
    assert "needs rows for longer" in teams.refused_selection("crm/profile@v1.tenure", "conflict")
    teams.select("crm/profile.tenure")
    assert teams.values() == {"profile__tenure": 12}


@pytest.mark.long
def test_shares_hold_on_a_follower_and_after_a_restore(tmp_path: Path) -> None:
    port = free_port(1, 2)
    peers = ", ".join(f'{node + 1}: "127.0.0.1:{port + node}"' for node in range(3))
    with contextlib.ExitStack() as running:
        nodes = []
        for node in (1, 2, 3):
            settings = f"cluster: {{node: {node}, nodes: {{{peers}}}, election_timeout: 4s}}\n"
            (tmp_path / f"{node}.yaml").write_text(settings)
            nodes.append(running.enter_context(serving(tmp_path, f"node{node}", LINEATE_CONFIG=f"{node}.yaml")))
        leader, follower = nodes[0].client, nodes[1].client
        leader.json("cluster", "found")
        kept, revoked = Teams(follower, "kept"), Teams(follower, "revoked")
        leader.json("cluster", "lead", "1")
        for teams in (kept, revoked):
            teams.select("crm/profile.tenure")
            assert teams.values() == {"profile__tenure": 12}
        revoked.unshare()
        assert REVOKED in revoked.refused_lookup()
        leader.json("cluster", "compare")
        leader.json("backup", "backups")
    Lineate(tmp_path, ("--data-dir", "restored")).json("restore", "backups", "--no-later-erasures")
    with serving(tmp_path, "restored") as server:
        kept.admin = revoked.admin = server.client
        assert kept.values() == {"profile__tenure": 12}
        assert REVOKED in revoked.refused_lookup()
        server.client.verified()
