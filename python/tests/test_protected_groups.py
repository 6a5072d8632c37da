"""`drift` shows that a join changed the share of a group: labels that found no features are left out of training."""

import lineate
import pandas as pd
import pytest

SHARES = """
SELECT * FROM drift((SELECT sex FROM loans__dataset), (SELECT sex FROM loans__dataset WHERE credit__score IS NOT NULL))
"""


@pytest.mark.parametrize(("women", "men", "distance"), [(100, 400, 0.3), (250, 250, 0.0)])
def test_drift_shows_by_how_much_a_join_changed_the_share_of_a_group(opened, women, men, distance):
    """Half of 1,000 applicants are women. `women` and `men` of them have a score."""
    day = pd.Timestamp("2024-01-01", tz="UTC")
    labels = pd.DataFrame({"person_id": range(1000), "event_timestamp": day, "sex": ["f"] * 500 + ["m"] * 500})
    scored = labels.iloc[500 - women : 500 + men][["person_id"]]
    credit = lineate.View("credit", lineate.Entity("person", {"person_id": "int64"}), {"score": "float64"})
    opened.apply(credit, lineate.Service("loans", [credit]), quiet=True)
    opened.ingest(credit, scored.assign(event_timestamp=day - pd.Timedelta(days=1), score=0.5))
    opened.training_set(labels, "loans")

    (sex,) = opened.sql(SHARES).to_arrow().to_pylist()
    assert (sex["column"], sex["distance"]) == ("sex", pytest.approx(distance))
    counts = {one["bin"]: (one["reference"], one["current"]) for one in sex["bins"]}
    assert counts == {"f": (500, women), "m": (500, men)}
