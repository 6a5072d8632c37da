"""What `recall`, `withdraw`, `erase`, `trace`, `diff` and the console name, along each kind of dependency."""

import html
import re
import threading
import urllib.parse
import urllib.request
from datetime import UTC, datetime

import lineate
import pyarrow as pa
import pytest
from program import Lineate, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

ENTITIES = "entities: [{name: card, keys: [{name: id, type: int64}]}, {name: shop, keys: [{name: m, type: int64}]}]"
PAY = """{name: pay, entity: card, event_time: ts, identity: [],
   features: [{name: amount, type: int64}, {name: m, type: int64}, {name: tip, type: int64}]}"""
PLAIN = "{name: %s, entity: card, event_time: ts, features: [{name: amount, type: int64}]%s}"
TOTAL = "{name: total, entity: card, sql: 'SELECT id, max(amount) AS most FROM pay__history GROUP BY id'}"
BY_SHOP = "{name: by_shop, entity: shop, events: pay, aggregates: [{name: took, sum: amount, over: [30d]}]}"


def day(number: int) -> datetime:
    return datetime(2024, 1, number, tzinfo=UTC)


def paid(card: int, on: int, amount: int, **more) -> dict:
    return {"id": card, "ts": day(on), "amount": amount, **more}


def event(card: int, on: int, amount: int) -> dict:
    return paid(card, on, amount, m=7, tip=0)


def names(titles) -> set[str]:
    return {re.sub(r".*/|@v\d+$", "", title) for title in titles}


class Project:
    """A project of a running server. Each training set has a model and a service of the same name."""

    def __init__(self, server, name: str, views: list[str], services: dict[str, str], token: str | None = None):
        self.name, self.address, self.token = name, server.address, token
        self.store = lineate.connect(server.address, project=name, token=token)
        self.program = self.program_of(server, token)
        listed = ", ".join(f"{{name: {service}, features: {rest}}}" for service, rest in services.items())
        self.store.apply(f"project: {name}\n{ENTITIES}\nviews: [{', '.join(views)}]\nservices: [{listed}]", quiet=True)

    def program_of(self, server, token: str | None) -> Lineate:
        words = ("--addr", server.address, "--project", self.name)
        return Lineate(server.directory, (*words, *(("--token", token) if token else ())))

    def load(self, view: str, *rows: dict, **options) -> str:
        self.store.ingest(view, pa.Table.from_pylist(list(rows)), **options)
        loads = self.store.sql(f"SELECT record FROM system.loads WHERE view = '{view}' ORDER BY committed DESC LIMIT 1")
        return loads.to_arrow()["record"][0].as_py()

    def train(self, service: str, name: str | None = None, **labels) -> None:
        columns = labels or {"id": [1]}
        times = [day(20)] * len(next(iter(columns.values())))
        made = self.store.training_set(pa.table({**columns, "at": times}), service, time="at", name=name or service)
        # "Used by" lists all live models, but only some of the others.
        self.store.promote(self.store.register_model(name or service, datasets=[made]), "live")

    def run(self, model: str, *inputs, role: str = "input") -> None:
        with self.store.run(model, code="1") as run:
            run.inputs(*inputs, role=role)
            self.store.promote(run.model(model), "live")

    def withdrawal(self, *words: str) -> tuple[set[str], set[str]]:
        """The models that are surely affected, and those that possibly are."""
        report = self.program.json("withdraw", *words, "--plan")
        doubts = " ".join(one["message"] for one in report["notices"] if "only possibly" in one["message"])
        models = [one["model"] for one in report["models"]]
        return names(one for one in models if one not in doubts), names(one for one in models if one in doubts)

    def recall(self, *words: str) -> tuple[set[str], set[str]]:
        """The models of the training sets that change, and the other ones that are named."""
        report = self.program.json("recall", *words)
        sure = names(model for one in report["datasets"] for model in one["models"])
        possible = [title for one in report["possibly_changed"] for title in (one["node"], *one["models"])]
        assert report["all_clear"] == (not report["datasets"] and not possible) and report["incomplete"] is None
        return sure, names(title for title in possible if title.startswith("model:")) - sure

    def erasure(self, entity: str) -> set[str]:
        return names(self.program.json("erase", "--entity", entity, "--plan")["models"])

    def mark(self, node: str) -> str:
        return self.program.json("show", node).get("withdrawal") or ""

    def page(self, path: str, token: str | None = None, **fields: str) -> str:
        token = token or self.token
        headers = {"authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(
            f"http://{self.address}/{path}?{urllib.parse.urlencode(fields)}", None, headers
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
            main = answer.read().decode().split("<main")[-1]
        return " ".join(html.unescape(re.sub("<[^>]*>", " ", main)).split())

    def used_by(self, view: str, feature: str, token: str | None = None) -> str:
        page = self.page("feature", token, view=f"view:{self.name}/{view}", name=feature)
        return page.split("Used by")[1].split("Definition")[0]

    def users(self, view: str, feature: str) -> set[str]:
        return names(re.findall(r"(\S+@v\d+)(?: Possibly: [^.]*\.)? Model", self.used_by(view, feature)))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("impact")) as running:
        yield running


def test_each_kind_of_dependency_is_followed(server):
    views = [
        PAY,
        TOTAL,
        BY_SHOP,
        "{name: twice, entity: card, sql: 'SELECT id, most * 2 AS most FROM total'}",
        "{name: tipped, entity: card, sql: 'SELECT id, count(*) AS times FROM pay__history WHERE tip = 0 GROUP BY id'}",
        "{name: share, entity: card, sql: 'SELECT id, most - max(most) OVER () AS less FROM total'}",
        "{name: cards, entity: card, event_time: ts, features: [{name: home, type: int64}]}",
        *(PLAIN % (name, "") for name in ("copied", "other")),
    ]
    services = {
        "direct": "[pay.amount]",
        "derived": "[twice.most]",
        "filtered": "[tipped.times]",
        "across": "[share.less]",
        "shops": "['by_shop.*']",
        "keyed": "[cards.home, {view: by_shop, as: home, keys: {m: cards.home}}]",
        "loaded": "[copied.amount]",
        "apart": "[other.amount]",
    }
    p = Project(server, "kinds", views, services)
    p.load("cards", {"id": 1, "ts": day(1), "home": 7})
    p.load("other", paid(1, 1, 1))
    p.run("before", "view:pay")
    first = p.load("pay", event(1, 1, 10), event(2, 1, 20))
    for view in ("total", "twice", "tipped", "share"):
        p.store.refresh(view, at=day(10))
    p.store.ingest("copied", p.store.sql("SELECT id, ts, amount FROM pay"))
    for service in services:
        p.train(service, **({"m": [7]} if service == "shops" else {}))
    p.run("queried", p.store.sql("SELECT * FROM twice"))
    p.run("named", "view:twice")
    p.run("tested", "dataset:direct", role="test")
    p.run("tuned", "model:derived", role="base_model")

    made = set(services) - {"apart"} | {"queried", "tuned"}
    assert p.withdrawal(first) == (made, {"named", "tested"})
    traced = {node.title for node in p.store.trace(first, down=True).nodes if node.kind == "model"}
    assert names(traced) == made | {"named", "tested"}
    assert first.removeprefix("b3:") in {node.id.removeprefix("b3:") for node in p.store.trace("model:named").nodes}

    # Queries and runs do not say which columns they read.
    unknown = {"before", "loaded"}
    assert p.users("pay", "amount") == made - {"filtered"} | unknown | {"named", "tested"}
    assert p.users("pay", "tip") == {"filtered"} | unknown
    assert p.users("pay", "m") == {"shops", "keyed"} | unknown
    assert p.users("cards", "home") == {"keyed"}

    # Card 2 has no label. Its payment is in the sums of its shop, and in the values that compare cards.
    assert p.erasure("card=2") == {"before", "across", "shops", "keyed", "loaded", "queried", "named"}
    [left] = p.program.json("erase", "--entity", "card=2", "--plan")["left"]
    assert names(re.findall(r"kinds/\w+", left)) == {"across", "shops", "keyed", "loaded"}
    assert p.erasure("card=3") == set()

    late = p.load("pay", event(1, 5, 90))
    sure = {"direct", "shops", "keyed", "tested"}
    assert p.recall(late) == (sure, made - sure | {"before", "named"})
    assert p.recall(p.load("other", paid(1, 25, 2))) == (set(), set())


def test_an_erasure_names_a_set_that_loses_labels_and_keeps_sums(server):
    p = Project(server, "sums", [PAY, BY_SHOP], {"plain": "[pay.amount]", "both": "[pay.amount, 'by_shop.*']"})
    p.load("pay", event(1, 1, 10), event(2, 1, 700))
    p.train("plain", id=[1, 2])
    p.train("both", id=[1, 2], m=[7, 7])
    [left] = p.program.json("erase", "--entity", "card=2", "--plan")["left"]
    assert names(re.findall(r"sums/\w+", left)) == {"both"}


def test_recall_names_what_a_later_refresh_has_changed(server):
    p = Project(server, "later", [PAY, TOTAL], {"s": "[total.most]"})
    p.load("pay", event(1, 1, 10))
    p.store.refresh("total", at=day(3))
    p.train("s")
    late = p.load("pay", event(1, 5, 90))
    assert p.recall(late) == (set(), set()), "the refresh is for an earlier time"
    p.store.refresh("total", at=day(6))
    assert p.recall(late) == p.recall("view:pay") == (set(), {"s"})
    assert p.recall("view:total") == ({"s"}, set())


def test_recall_compares_with_what_a_set_has_after_a_replacement(server):
    on_demand = "[pay.amount], on_demand: [{name: large, expression: pay__amount > 100}]"
    p = Project(server, "replaced", [PLAIN % ("pay", "")], {"s": on_demand})
    p.load("pay", paid(1, 1, 5), paid(2, 1, 5))
    p.train("s", "old", id=[1, 2])
    wrong = p.load("pay", paid(1, 2, 500), paid(2, 2, 50))
    p.train("s", "wrong", id=[1, 2])
    right = p.load("pay", paid(1, 2, 5), paid(2, 2, 5), replace=wrong, yes=True)
    [changed] = p.program.json("recall", right)["datasets"]
    assert changed["dataset"] == "dataset:replaced/wrong@v1"
    assert changed["columns"] == [{"name": "pay__amount", "changed": 2}, {"name": "large", "changed": 1}]
    assert p.mark("model:wrong").startswith("made from withdrawn load:") and p.mark("model:old") == ""


def test_a_model_is_named_after_its_training_set_was_removed(server):
    p = Project(server, "removed", [PLAIN % ("pay", "")], {"s": "[pay.amount]"})
    first = p.load("pay", paid(1, 1, 5))
    made = p.store.training_set(pa.table({"id": [1], "at": [day(20)]}), "s", time="at", name="gone")
    p.run("stays", made.node)
    p.program.json("remove", "dataset:gone@v1", "--yes")
    assert p.recall(first) == (set(), set())
    assert p.recall(p.load("pay", paid(1, 2, 50))) == (set(), {"stays"})
    assert p.erasure("card=1") == {"stays"}


def test_held_and_filled_rows_are_followed(server):
    rule = ", rules: [{name: small, check: amount < %d, else: hold}]"
    views = [PLAIN % ("pay", rule % 100), PLAIN % ("trial", "")]
    p = Project(server, "held", views, {"s": "[pay.amount]", "filled": "[trial.amount]"})
    p.load("pay", paid(1, 1, 5))
    p.store.fill("trial", from_view="pay")
    p.train("s", "early")
    p.train("filled", "unfilled")
    held = p.load("pay", paid(1, 2, 500), paid(2, 2, 1))
    assert p.recall(held) == (set(), {"early", "unfilled"})
    p.store.apply(f"project: held\nviews: [{PLAIN % ('pay', rule % 1000)}]", quiet=True, yes=True)
    p.store.fill("pay", from_view="pay_held")
    p.store.fill("trial", from_view="pay")
    p.train("s")
    p.train("filled")
    assert p.withdrawal(held) == ({"s", "filled"}, set())
    assert p.users("pay_held", "amount") == {"early", "unfilled", "s", "filled"}


def test_only_readers_of_withdrawn_pushes_are_marked(server):
    p = Project(server, "pushed", [PLAIN % ("pay", "")], {"s": "[pay.amount]"})
    p.store.push("pay", paid(1, 1, 5))
    p.train("s", "before")
    since = datetime.now(UTC)
    p.store.push("pay", paid(1, 2, 500))
    p.train("s", "between")
    p.store.withdraw("view:pay", since=since, yes=True)
    p.train("s", "after")
    p.run("now", p.store.sql("SELECT * FROM pay"))
    past = p.store.sql("SELECT amount FROM pay AT (SNAPSHOT => 'between@v1')")
    assert past.to_arrow()["amount"].to_pylist() == [500]
    p.run("past", past)
    marked = {name for name in ("before", "between", "after", "now", "past") if p.mark(f"model:{name}")}
    assert marked == {"between", "past"}
    assert p.program.json("verify", "model:past")["verified"]


def test_many_withdrawals_hide_no_model(server):
    p = Project(server, "many", [PLAIN % ("pay", "")], {"s": "[pay.amount]"})
    loads = [p.load("pay", paid(1, number, number)) for number in range(1, 11)]
    p.train("s", "all")
    p.run("both", "view:pay", loads[0])
    p.run("last", loads[-1])
    for load in loads:
        p.store.withdraw(load, yes=True)
    assert re.search(r"and 5 more, and possibly .* other loads or pushes", p.mark("model:all"))
    assert re.fullmatch(r"made from withdrawn load:many/l\d+", p.mark("model:last"))
    assert "which rows" not in p.mark("model:last") and "not the rows that it read" in p.mark("model:both")


def test_a_run_has_the_training_sets_that_it_reads(server):
    p = Project(server, "runs", [PLAIN % ("pay", "")], {"s": "[pay.amount], on_demand: [{name: x, expression: '1'}]"})
    p.load("pay", paid(1, 1, 5))
    p.train("s", "first")
    made, query = p.store.dataset("first"), 'SELECT id, "at" FROM first@v1__dataset'

    def in_thread():
        thread = threading.Thread(target=made.to_arrow)
        thread.start()
        thread.join()

    for read in (made.to_arrow, in_thread, lambda: p.store.sql(query).to_arrow()):
        with p.store.run("train", code="1") as run:
            read()
            model = run.model("read")
        assert names(model.datasets) == {"first"}
        assert "dataset:runs/first@v1" in {node.title for node in p.store.trace(run.node).nodes}

    changed = "{name: s, features: [pay.amount], on_demand: [{name: x, expression: '7 * 6'}]}"
    p.store.apply(f"project: runs\nservices: [{changed}]", quiet=True, yes=True)
    with p.store.run("train", code="1") as run:
        p.store.training_set(p.store.sql(query), "s", time="at", name="second")
        model = run.model("second")
    assert names(model.datasets) == {"second"}
    assert "7 * 6" in str(p.store.diff("model:first", "model:second"))


def test_other_projects_are_not_named_and_not_cleared_also_after_a_restart(tmp_path):
    with serving(tmp_path) as server:
        admin = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        ours = Project(server, "ours", [PAY, TOTAL], {"s": "[total.most]"}, admin)
        secret = Project(server, "secret", [PLAIN % ("copy", "")], {"s": "[copy.amount]"}, admin)
        token = ours.program.json("access", "grant", "ann", "--role", "operate", "--project", "ours")["token"]
        load = ours.load("pay", event(1, 1, 5))
        ours.store.refresh("total", at=day(3))
        secret.store.ingest("copy", secret.store.sql('SELECT id, event_time AS ts, most AS amount FROM ours."total"'))
        secret.train("s")
        late = ours.load("pay", event(1, 2, 9))
        ann = ours.program_of(server, token)
        for words in (("withdraw", load, "--plan"), ("recall", late), ("erase", "--entity", "card=1", "--plan")):
            assert "secret/s@v1" in ours.program.run(*words).stdout
            said = ann.run(*words).stdout
            assert "cannot read" in said and not re.search("secret|no training set", said), said
        with ours.store.run("across", code="1") as run:
            secret.store.dataset("s").to_arrow()
            assert "dataset:secret/s@v1" in {node.title for node in ours.store.trace(run.model("across").node).nodes}
        limited = lineate.connect(server.address, project="ours", token=token)
        with limited.run("across", code="1"), pytest.warns(lineate.DataWarning, match="not recorded"):
            secret.store.dataset("s").to_arrow()
        assert "secret/s@v1" in ours.used_by("pay", "amount")
        assert "cannot read" in (said := ours.used_by("pay", "amount", token)) and "secret" not in said
        ours.store.withdraw(load, yes=True)
        assert secret.mark("model:s") == "made from withdrawn load:ours/l1"
        assert "total@v1 answers with load:ours/l2" in ours.page("")
        ours.store.refresh_outdated()
        assert "total@v1 answers with" not in ours.page("")
        left = ours.program.json("erase", "--entity", "card=1", "--order", "4711", "--yes")["left"]
        assert any("view secret/copy@v1" in one for one in left)
    with serving(tmp_path, LINEATE_PROTECT_RECORDS="false") as server:
        shown = secret.program_of(server, admin).json("show", "model:s")
        assert shown["withdrawal"] == "made from withdrawn load:ours/l1, load:ours/l2"
        assert "secret/s@v1" in ours.program_of(server, token).run("withdraw", load, "--plan").stdout
