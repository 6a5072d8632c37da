"""A key whose old events are summarized in several parts is served as training sets compute it."""

import lineate as ln
import numpy as np
import pandas as pd
import pytest

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
EVENTS = 30_000
START = pd.Timestamp("2024-01-01", tz="UTC")


@pytest.mark.long
def test_lookups_equal_training_sets_to_the_bit_after_late_events(tmp_path):
    random = np.random.default_rng(1)

    def events(serials, largest_exponent=12):
        """Three events share each time. The sum of such amounts would depend on their order if it were rounded."""
        amounts = random.normal(size=len(serials)) * 10.0 ** random.integers(-12, largest_exponent, len(serials))
        times = START + pd.to_timedelta(serials % EVENTS // 3, unit="s")
        return pd.DataFrame({"id": 1, "serial": serials, "amount": amounts, "at": times})

    user = ln.Entity("user", {"id": "int64"})
    payments = ln.View("payments", user, {"serial": "int64", "amount": "float64"}, event_time="at", identity=["serial"])
    functions = (ln.Count, ln.Sum, ln.Avg, ln.Variance, ln.Min, ln.Max)
    aggregates = {function.__name__.lower(): function("amount", over="all") for function in functions}
    aggregates["last"] = ln.LastK("amount", k=5, over="all")
    service = ln.Service("scoring", [ln.Aggregates("totals", user, payments, aggregates)])
    # Extremes that are corrected away, the borders of parts, the last events, and new events at old times.
    late = [events(np.arange(0, EVENTS, 300), 30), events(np.arange(0, EVENTS, 300)), events(np.arange(8_185, 8_200))]
    late += [events(np.arange(EVENTS - 4, EVENTS + 4)), events(EVENTS + random.choice(EVENTS, 50, replace=False))]

    with ln.open(tmp_path / "store") as store:
        store.apply(service, yes=True, quiet=True)
        store.ingest(payments, events(np.arange(EVENTS)))
        store.get(service, {"id": 1})
        for step, rows in enumerate(late):
            (store.ingest if step % 2 else store.push)(payments, rows)
            served = store.get(service, {"id": 1}).to_arrow()
            labels = [{"id": 1, "at": pd.Timestamp.now("UTC")}]
            trained = store.training_set(labels, service, name="compared", time="at").to_arrow()
            assert served.to_pylist() == trained.select(served.column_names).to_pylist()
        assert served["totals__count_all"].to_pylist() == [EVENTS + 54]
