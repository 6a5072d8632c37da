//! Chooses names for columns, and recognises keys and times by their names.

use std::collections::BTreeSet;

use lineate_types::{Name, limits};

/// Words that the names of event times have, best first.
const TIMES: [&str; 8] = ["timestamp", "datetime", "time", "date", "ts", "when", "day", "at"];
/// Words for the time at which a row became known, as opposed to the time of the event.
const CREATED: [&str; 12] = [
    "created",
    "updated",
    "modified",
    "inserted",
    "ingested",
    "loaded",
    "recorded",
    "processed",
    "known",
    "received",
    "available",
    "published",
];
/// Words for a time in the life of an entity, which many of its rows repeat.
const LIFE: [&str; 16] = [
    "signup",
    "registered",
    "registration",
    "joined",
    "birth",
    "born",
    "first",
    "last",
    "next",
    "since",
    "until",
    "due",
    "expires",
    "expiry",
    "expiration",
    "deleted",
];
/// Words for the time at which an entity began. Its events come later.
const ORIGINS: [&str; 11] = [
    "signup",
    "registered",
    "registration",
    "joined",
    "birth",
    "born",
    "first",
    "launch",
    "launched",
    "release",
    "released",
];
/// Short words for a date. They are also names of numbers, so they only count for columns that have times.
const SHORT_DATES: [&str; 2] = ["dt", "ds"];
/// Words for the start and the end of a period.
const STARTS: [&str; 6] = ["from", "start", "begin", "since", "effective", "eff"];
const ENDS: [&str; 8] = ["to", "end", "until", "thru", "through", "expiry", "expiration", "exp"];
/// Words that say that a period is the one in which a row was valid.
const VALIDITY: [&str; 10] =
    ["valid", "validity", "effective", "eff", "dbt", "scd", "row", "record", "version", "sys"];
/// Words that say that a column is true or false.
const FLAGS: [&str; 6] = ["is", "flag", "flg", "ind", "indicator", "yn"];
/// Words that say that a number is a point in time.
const INSTANTS: [&str; 9] = ["timestamp", "datetime", "date", "ts", "at", "event", "epoch", "unix", "utc"];
/// Words that say that a number is a length of time.
const LENGTHS: [&str; 12] = [
    "duration", "elapsed", "spent", "total", "sum", "avg", "mean", "cpu", "dwell", "idle", "wait", "latency",
];
/// Activities whose "time" is usually how long they took.
const ACTIVITIES: [&str; 10] =
    ["play", "watch", "listen", "talk", "screen", "run", "response", "processing", "session", "travel"];
/// Words that relate a time to something else, as in `time_to_event`.
const RELATIONS: [&str; 7] = ["since", "until", "to", "between", "before", "after", "per"];
/// Words that say that a number counts from 1970, whatever else its name has.
const EPOCHS: [&str; 7] = ["epoch", "unix", "utc", "1970", "timestamp", "datetime", "ts"];
/// Units of time.
const UNITS: [&str; 13] = [
    "s",
    "sec",
    "secs",
    "seconds",
    "ms",
    "millis",
    "milliseconds",
    "us",
    "micros",
    "microseconds",
    "ns",
    "nanos",
    "nanoseconds",
];
/// Names of the time of day, in languages whose words for the date are not known here.
const TIMES_OF_DAY: [&str; 8] = ["time", "uhrzeit", "zeit", "heure", "hora", "ora", "tijd", "tid"];
/// Words that the names of keys end with.
const KEYS: [&str; 12] =
    ["id", "ids", "key", "code", "uuid", "guid", "sku", "symbol", "ticker", "station", "number", "no"];
/// Words of names that end like that of a key, but say which row it is, or where something is.
const NO_KEYS: [&str; 3] = ["row", "zip", "postal"];
/// Words for parts of a time, besides those in [`TIMES`].
const TIME_PARTS: [&str; 11] =
    ["year", "yr", "quarter", "season", "month", "mnth", "week", "weekday", "hour", "hr", "minute"];

/// Words in the names of what models predict, and of other columns that say how something ended.
const LABELS: [&str; 15] = [
    "target",
    "label",
    "y",
    "class",
    "outcome",
    "diagnosis",
    "churn",
    "churned",
    "survived",
    "fraud",
    "default",
    "defaulted",
    "status",
    "result",
    "reason",
];

/// Symbols that say what a column holds, and the words that stand for them in its name.
const SYMBOLS: [(char, &str); 5] =
    [('%', " pct "), ('#', " number "), ('$', " dollars "), ('€', " euros "), ('£', " pounds ")];

/// The words of a name: `userId`, `user_id` and `User ID` have the same.
fn words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut was_lower = false;
    for character in name.chars() {
        let is_new = !character.is_alphanumeric() || character.is_uppercase() && was_lower;
        if is_new && words.last().is_some_and(|word| !word.is_empty()) {
            words.push(String::new());
        }
        if character.is_alphanumeric()
            && let Some(word) = words.last_mut()
        {
            word.extend(character.to_lowercase());
        }
        was_lower = character.is_lowercase() || character.is_numeric();
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Rates how likely a name is that of an event time. 0 means that it is not.
pub(super) fn time_score(name: &str) -> usize {
    let words = words(name);
    if is_created_time(name) {
        return 1;
    }
    let best = TIMES.iter().position(|time| words.iter().any(|word| word == time));
    best.map_or(0, |position| {
        1 + TIMES.len() - position + usize::from(words.iter().any(|word| word == "event")) * 10
    })
}

/// Like [`time_score`], for a column that has times. A short word for a date counts like the worst other word, except in `birth_dt`
/// and the like.
pub(super) fn score_of_times(name: &str) -> usize {
    match time_score(name) {
        0 if is_partition_date(name) => time_score("created"),
        0 if has_any(name, &SHORT_DATES) && !is_other_time(name) && !is_origin(name) && !is_end(name) => {
            time_score("at")
        }
        score => score,
    }
}

/// Whether a name is only a short word for a date. Such a column usually has the day of a more exact time.
pub(super) fn is_partition_date(name: &str) -> bool {
    is_one_word(name) && has_any(name, &SHORT_DATES)
}

/// Whether a name has no second word.
pub(super) fn is_one_word(name: &str) -> bool {
    words(name).len() == 1
}

/// Whether a name is that of the time at which an entity began.
pub(super) fn is_origin(name: &str) -> bool {
    has_any(name, &ORIGINS)
}

/// Whether a name can be that of the end of a period.
pub(super) fn is_end(name: &str) -> bool {
    has_any(name, &ENDS)
}

/// Whether a name is that of the start of the period with this end, as `plan_start` is for `plan_end_date`.
pub(super) fn is_start_of(start: &str, end: &str) -> bool {
    has_any(start, &STARTS) && !is_end(start) && subject_of_period(start) == subject_of_period(end)
}

/// Whether the name of a start or an end says that it is about the row itself: `valid_to`, but not `card_valid_to` or `end_date`.
pub(super) fn is_validity(name: &str) -> bool {
    has_any(name, &VALIDITY) && subject_of_period(name).is_empty()
}

fn subject_of_period(name: &str) -> Vec<String> {
    let general: [&[&str]; 5] = [&STARTS, &ENDS, &VALIDITY, &TIMES, &SHORT_DATES];
    words(name).into_iter().filter(|word| !general.iter().any(|list| list.contains(&word.as_str()))).collect()
}

/// Whether a name says only that a row is the current one: `is_current`, but not `is_current_smoker` or `current_version`.
pub(super) fn is_current_flag(name: &str) -> bool {
    let mut rest = words(name);
    rest.retain(|word| !FLAGS.contains(&word.as_str()) && !VALIDITY.contains(&word.as_str()));
    let is_current =
        matches!(rest.as_slice(), [word] if matches!(word.as_str(), "current" | "curr" | "latest"));
    is_current && (has_any(name, &FLAGS) || !has_word(name, "version"))
}

/// Whether a name leaves no doubt that it is that of the event time.
pub(super) fn is_event_time(name: &str) -> bool {
    let words = words(name);
    let is_time = |word: &String| TIMES.contains(&word.as_str()) && word != "day" || word == "utc";
    match words.as_slice() {
        [only] => matches!(only.as_str(), "timestamp" | "datetime"),
        [first, rest @ ..] => first == "event" && rest.iter().all(is_time),
        [] => false,
    }
}

/// Whether the name of a column of numbers can be that of a length of time, as `play_time` can.
pub(super) fn may_be_length(name: &str) -> bool {
    let words = words(name);
    let ends_as_instant = words.last().is_some_and(|last| INSTANTS.contains(&last.as_str()));
    has_any(name, &LENGTHS) && !ends_as_instant || !has_any(name, &INSTANTS) && words != ["time"]
}

/// Whether such a name also has a unit, or a word such as `total` or `play`, or whether a name [describes a span](is_span).
pub(super) fn suggests_length(name: &str) -> bool {
    let is_activity = has_any(name, &ACTIVITIES) && words(name).len() == 2;
    may_be_length(name) && (has_any(name, &UNITS) || has_any(name, &LENGTHS) || is_activity) || is_span(name)
}

/// Whether a name describes a span of time, even with a word such as `event`: `time_since_event`, `time_at_work`, `event_play_time`.
fn is_span(name: &str) -> bool {
    let words = words(name);
    let mut pairs = words.iter().zip(words.iter().skip(1)).map(|(one, next)| (one.as_str(), next.as_str()));
    let is_spent = pairs.any(|pair| {
        pair == ("time", "at") || ACTIVITIES.contains(&pair.0) && pair.1 == "time" && has_word(name, "event")
    });
    (is_spent || has_any(name, &RELATIONS)) && !has_any(name, &EPOCHS)
}

/// Whether two names differ only in their words for times, as `order_time` and `order_date` do.
pub(super) fn have_one_subject(one: &str, other: &str) -> bool {
    let subject = |name| words(name).into_iter().filter(|word| !TIMES.contains(&word.as_str()));
    subject(one).eq(subject(other))
}

/// Whether a column can have the times of day of a column with dates, by their names.
pub(super) fn is_time_of(time: &str, date: &str) -> bool {
    TIMES_OF_DAY.contains(&time.to_lowercase().as_str())
        || has_word(time, "time") && have_one_subject(time, date)
}

fn has_any(name: &str, wanted: &[&str]) -> bool {
    words(name).iter().any(|word| wanted.contains(&word.as_str()))
}

/// Whether a name is that of another time than the event's.
pub(super) fn is_other_time(name: &str) -> bool {
    is_created_time(name) || words(name).iter().any(|word| LIFE.contains(&word.as_str()))
}

/// Whether a name is that of a date of birth.
pub(super) fn is_birth(name: &str) -> bool {
    has_any(name, &["dob", "birth", "birthdate", "birthday", "born"])
}

/// Whether a name is probably that of a date or time other than a birth.
pub fn is_point_in_time(name: &str) -> bool {
    has_any(name, &TIMES) && !is_birth(name) && !suggests_length(name) && !has_word(name, "zone")
}

/// Whether a name has this word.
pub(super) fn has_word(name: &str, wanted: &str) -> bool {
    words(name).iter().any(|word| word == wanted)
}

/// Whether a name is that of a created time.
pub(super) fn is_created_time(name: &str) -> bool {
    words(name).iter().any(|word| CREATED.contains(&word.as_str()))
}

/// Whether a name says only when a row was reported. That can be the event itself, or the time at which it became known.
pub(super) fn is_report_time(name: &str) -> bool {
    matches!(words(name).as_slice(), [first, last] if first == "reported" && TIMES.contains(&last.as_str()))
}

/// Whether a name is probably that of a key.
pub(super) fn is_key(name: &str) -> bool {
    let words = words(name);
    words.last().is_some_and(|word| KEYS.contains(&word.as_str()))
        && !words.iter().any(|word| NO_KEYS.contains(&word.as_str()))
        && !is_label(name)
}

/// Whether a name is probably that of a part of a time, such as the weekday. It distinguishes rows, but is never their key. But `week_id`
/// may be one.
pub(super) fn is_time_part(name: &str) -> bool {
    let words = words(name);
    let is_part = |word: &String| TIMES.iter().chain(&TIME_PARTS).any(|part| word == part);
    words.iter().any(is_part) && words.last().is_none_or(|word| word != "id")
}

/// Whether a name is probably that of a label, which is never a key. But `class_id` is the key of a class.
pub(super) fn is_label(name: &str) -> bool {
    let words = words(name);
    words.iter().any(|word| LABELS.contains(&word.as_str())) && words.last().is_none_or(|word| word != "id")
}

/// Returns a unique name for each column: its own name in lower case, with words for [`SYMBOLS`], and `_` instead of all other characters.
pub(super) fn of_columns<'a>(columns: impl Iterator<Item = &'a str>) -> Vec<Name> {
    let mut taken: BTreeSet<Name> = BTreeSet::new();
    let mut name = |(position, column): (usize, &str)| {
        let spelled =
            SYMBOLS.iter().fold(column.to_owned(), |text, (symbol, word)| text.replace(*symbol, word));
        let stem = stem(&spelled).unwrap_or_else(|| format!("column_{}", position + 1));
        let numbered = (2_u32..).map(|number| format!("{stem}_{number}"));
        let name = std::iter::once(stem.clone())
            .chain(numbered)
            .filter_map(|name| Name::new(name).ok())
            .find(|name| !taken.contains(name))
            .expect("invariant: fewer names are taken than there are numbers");
        taken.insert(name.clone());
        name
    };
    columns.enumerate().map(&mut name).collect()
}

/// Converts a text to a name that leaves room for a number. `None` if the text has no letter that is allowed in names.
pub fn stem(text: &str) -> Option<String> {
    const NUMBER_BYTES: usize = 6;
    let joined = words(text).join("_");
    let kept: String = joined.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
    let kept = kept.split('_').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_");
    let kept = match kept.chars().next()? {
        first if first.is_ascii_digit() => format!("n{kept}"),
        _ => kept,
    };
    let kept = kept.get(..limits::NAME_BYTES - NUMBER_BYTES).unwrap_or(&kept).trim_end_matches('_');
    Some(kept.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_column_gets_a_name_of_its_own() {
        let columns = [
            "Total Amount",
            "total_amount",
            "userId",
            "URL",
            "2nd",
            "größe",
            "名前",
            "",
            "a__b",
            "HTTPStatus",
            "Return %",
            "# of rooms",
            "Price ($)",
        ];
        let names: Vec<String> = of_columns(columns.into_iter()).iter().map(Name::to_string).collect();
        let expected = [
            "total_amount",
            "total_amount_2",
            "user_id",
            "url",
            "n2nd",
            "gre",
            "column_7",
            "column_8",
            "a_b",
            "httpstatus",
            "return_pct",
            "number_of_rooms",
            "price_dollars",
        ];
        assert_eq!(names, expected);
        assert!(Name::new(stem(&"x".repeat(100)).expect("a name") + "_12345").is_ok());
    }

    #[test]
    fn names_tell_keys_and_times() {
        for (name, key, time, created) in [
            ("user_id", true, false, false),
            ("userId", true, false, false),
            ("event_timestamp", false, true, false),
            ("Date", false, true, false),
            ("created_at", false, true, true),
            ("amount", false, false, false),
            ("paid", false, false, false),
            ("class_id", true, false, false),
            ("status_code", false, false, false),
            ("RowNumber", false, false, false),
            ("zip_code", false, false, false),
        ] {
            assert_eq!(
                (is_key(name), time_score(name) > 0, is_created_time(name)),
                (key, time, created),
                "{name}"
            );
        }
        assert!(
            time_score("event_time") > time_score("timestamp")
                && time_score("date") > time_score("created_at")
        );
        assert_eq!(["hr", "DayOfWeek", "week_id", "store"].map(is_time_part), [true, true, false, false]);
    }
}
