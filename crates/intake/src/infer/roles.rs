//! Which columns are keys and times.

use std::cmp::Reverse;

use lineate_types::{Action, DataType, HasKind, KeyType, Phrase, phrase};

use super::{
    Known,
    columns::{Column, Found},
    events::{self, Identity},
    key_type, keys, names, position,
    rows::Counted,
};
use crate::{Error, Result, digit_dates::DigitDate, names::refuse_change_feed, pandas_types::PERIOD_ADVICE};

/// The maximum number of key candidates to compare.
const MOST_KEYS: usize = 8;
/// If a key has more rows than this for each time, it does not say what a row is about. Only one of them can be looked up.
const MOST_ROWS_PER_ENTITY: u64 = 10;
/// How errors begin if no key is found.
const NO_KEY: &str = "no column says what a row is about";

/// Columns that may be keys and times, by position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidates {
    /// The best ones first.
    pub(super) keys: Vec<usize>,
    /// The columns with names of keys, which may tell events apart.
    pub(super) ids: Vec<usize>,
    /// `None` for a table without times.
    pub(super) event_time: Option<usize>,
    pub(super) created_time: Option<usize>,
    /// A further column of times to read: the end of a row, if the table may be a history.
    pub(super) end: Option<usize>,
}

impl Candidates {
    /// The columns whose values are counted.
    pub(super) fn counted(&self) -> Vec<usize> {
        self.keys.iter().chain(self.ids.iter().filter(|at| !self.keys.contains(at))).copied().collect()
    }
}

/// The keys and times of the view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chosen {
    pub(super) keys: Vec<usize>,
    pub(super) event_time: Option<usize>,
    pub(super) created_time: Option<usize>,
    /// `None` unless the rows are events.
    pub(super) identity: Option<Identity>,
}

/// Finds the event time by types and names, and every column that may be a key. In a history table, the event time is its `start`.
pub(super) fn candidates(
    columns: &[Column],
    known: &Known,
    has_keys: bool,
    start: Option<usize>,
) -> Result<Candidates> {
    columns.iter().try_for_each(|column| refuse_change_feed(&column.name))?;
    let times = || columns.iter().enumerate().filter(|(_, column)| has_times(column) && !column.is_index);
    let event_time = match (&known.event_time, start) {
        (Some(name), _) => position(columns, name)?,
        (None, Some(start)) => start,
        (None, None) if !has_keys => event_time(columns)?,
        (None, None) => event_time(columns).map_err(|error| with_key_advice(error, columns, known))?,
    };
    let other_time = |has_name: fn(&str) -> bool| {
        times().find(|(at, column)| *at != event_time && has_name(&column.name)).map(|(at, _)| at)
    };
    let created_time = other_time(names::is_created_time).or_else(|| other_time(names::is_report_time));
    let possible =
        key_candidates(columns, |position| position == event_time || Some(position) == created_time);
    // Floats are only known to be whole once they are read.
    let is_id = |column: &Column| names::is_key(&column.name) && !column.is_type(&DataType::Float64);
    let ids = possible.iter().copied().filter(|at| columns.get(*at).is_some_and(is_id)).collect();
    let keys = match known.keys.as_slice() {
        _ if !has_keys => Vec::new(),
        [] => possible,
        keys => keys.iter().map(|name| position(columns, name)).collect::<Result<_>>()?,
    };
    if keys.is_empty() && has_keys {
        return Err(Error::NoDefinition(phrase!("{NO_KEY}; {advice}"; advice = key_advice())));
    }
    Ok(Candidates { keys, ids, event_time: Some(event_time), created_time, end: None })
}

/// Whether a column may say when its row happened.
pub(super) fn may_have_time(columns: &[Column]) -> bool {
    columns.iter().any(|column| {
        let has_dates = has_times(column) || column.is_period || column.is_foreign_date;
        let is_named = names::time_score(&column.name) > 0 || names::is_time_part(&column.name);
        let spells_dates = column.digit_dates.example().is_some() && !names::is_key(&column.name);
        (has_dates || is_named || spells_dates) && !names::is_birth(&column.name)
    })
}

/// The candidates of a table without times. `None` if no column can be a key.
pub(super) fn timeless_candidates(columns: &[Column], known: &Known) -> Result<Option<Candidates>> {
    columns.iter().try_for_each(|column| refuse_change_feed(&column.name))?;
    let is_reserved = |name: &str| names::has_word(name, "event") && crate::folded(name) == "eventtime";
    if let Some(Column { name, .. }) = columns.iter().find(|column| is_reserved(&column.name)) {
        return Err(Error::NoDefinition(phrase!(
            "a view without times keeps the time of each write in `event_time`, so `{name}` cannot be a feature; name it with \
             {time}, or drop it from the data";
            time = Action::option_time()
        )));
    }
    let is_named = |at: &usize| columns.get(*at).is_some_and(|column| names::is_key(&column.name));
    let possible = key_candidates(columns, |_| false);
    let keys: Vec<usize> = match known.keys.as_slice() {
        [] if possible.iter().any(is_named) => possible.into_iter().filter(is_named).collect(),
        [] => possible.into_iter().take(1).collect(),
        keys => keys.iter().map(|name| position(columns, name)).collect::<Result<_>>()?,
    };
    if keys.is_empty() {
        return Ok(None);
    }
    Ok(Some(Candidates { keys, ids: Vec::new(), event_time: None, created_time: None, end: None }))
}

/// Asks for the key of a table without times, given a column whose values are distinct.
pub(super) fn unconfirmed_key(name: &str) -> Error {
    Error::NoDefinition(phrase!(
        "no column has the name of a key; if each row is about its `{name}`, name that column with {key}; with one row for each \
         key, the table needs no time (docs/time.md#tables-without-times)";
        key = Action::option_key()
    ))
}

/// The error for a table that is said to have no times, if no key with one row each is found.
pub(super) fn no_unique_key() -> Error {
    Error::NoDefinition(phrase!(
        "a table without times needs one row for each key; name the columns that tell its rows apart with {key}, or name its time \
         with {time}";
        key = Action::option_key(),
        time = Action::option_time()
    ))
}

/// The names of a column with dates and of the only one that has the time of day for each of them.
pub(super) fn date_and_time(columns: &[Column], date: usize) -> Option<(&str, &str)> {
    let date = columns.get(date).filter(|column| column.is_type(&DataType::Date))?;
    let mut times = columns.iter().filter(|column| {
        column.is_time_of_day && column.values == date.values && names::is_time_of(&column.name, &date.name)
    });
    times.next().filter(|_| times.next().is_none()).map(|time| (date.name.as_str(), time.name.as_str()))
}

/// Chooses the event time by its name. A column that cannot be read as times is never passed over for one with a worse name.
fn event_time(columns: &[Column]) -> Result<usize> {
    let score = |column: &Column| match has_real_times(column) {
        true => names::score_of_times(&column.name),
        false => names::time_score(&column.name),
    };
    // A launch or a signup is before the events of its entity. Any other time with a name of its own is a better guess, except
    // for an end.
    let is_named_event = |column: &Column| {
        score(column) > 0
            && !names::is_origin(&column.name)
            && !names::is_other_time(&column.name)
            && !names::is_end(&column.name)
    };
    let has_named_event =
        columns.iter().any(|column| has_real_times(column) && column.nulls == 0 && is_named_event(column));
    let is_too_early = |column: &Column| {
        has_named_event && names::is_origin(&column.name) && !names::has_word(&column.name, "event")
    };
    let usable = || columns.iter().enumerate().filter(|(_, column)| !column.is_index);
    // Numbers are only guessed to be times. So they give way to real times that can be the event's, unless their name says more.
    let gives_way = |number: &Column| {
        let is_preferred = |real: &Column| {
            // A date says less than a number that is a time, so the number's name must leave doubt.
            let is_doubtful = names::may_be_length(&number.name)
                && !names::have_one_subject(&number.name, &real.name)
                && number.digit_dates.example().is_none()
                && number.is_epoch;
            (real.is_type(&DataType::Timestamp) || real.is_type(&DataType::Date) && is_doubtful)
                && real.nulls == 0
                && !names::is_other_time(&real.name)
                && (names::has_word(&real.name, "event") || !names::has_word(&number.name, "event"))
        };
        !has_real_times(number) && usable().any(|(_, real)| is_preferred(real))
    };
    // Of equal scores, real times, then a word for times rather than a short one, and then the first column.
    let best = |is_wanted: fn(&Column) -> bool| {
        let wanted = usable().filter(|(_, column)| {
            has_times(column) && is_wanted(column) && !gives_way(column) && !is_too_early(column)
        });
        wanted.max_by_key(|(at, column)| {
            let name_score = names::time_score(&column.name);
            (score(column), has_real_times(column), name_score, Reverse(*at))
        })
    };
    let complete = best(|column| column.nulls == 0);
    if let Some((_, with_gaps)) = best(Column::has_gaps)
        && complete.is_none_or(|(_, complete)| score(with_gaps) > score(complete))
    {
        return Err(time_with_gaps(with_gaps));
    }
    let least = complete.map_or(0, |(_, complete)| score(complete));
    let better =
        || usable().map(|(_, column)| column).filter(|column| score(column) > least && !has_times(column));
    for column in better().filter(|column| !gives_way(column)) {
        if let Some(date) = column.digit_dates.example() {
            return Err(digits_for_time(column, date));
        }
    }
    let Some((at, chosen)) = complete else {
        let with_gaps = best(|column| column.values >= column.nulls);
        return Err(with_gaps.map_or_else(|| no_time(columns), |(_, column)| time_with_gaps(column)));
    };
    if !has_real_times(chosen)
        && names::suggests_length(&chosen.name)
        && let Some((_, real)) = usable().find(|(_, real)| has_real_times(real) || real.is_foreign_date)
    {
        return Err(Error::NoDefinition(phrase!(
            "it is not clear which column says when its row happened: the numbers of `{}` may be durations, and `{}` may be another \
             time; name the right column with {time}",
            chosen.name,
            real.name;
            time = Action::option_time()
        )));
    }
    for column in better() {
        let is_named = names::is_event_time(&column.name) && !gives_way(column);
        match &column.found {
            _ if column.is_foreign_date => return Err(text_for_time(column)),
            _ if is_named && column.is_period => return Err(no_time(columns)),
            Found::Type(DataType::String) if is_named => return Err(text_for_time(column)),
            Found::Type(_) if is_named => return Err(values_for_time(column)),
            _ => {}
        }
    }
    Ok(at)
}

/// Names the other columns that could be the event time, if the name of the chosen one leaves doubt.
pub(super) fn other_times(columns: &[Column], chosen: &Chosen) -> Option<Phrase> {
    const MOST_NAMED: usize = 5;
    let event_time = columns.get(chosen.event_time?)?;
    let name = &event_time.name;
    let is_its_day = |other: &str| {
        names::have_one_subject(name, other)
            || names::is_partition_date(other) && !event_time.is_type(&DataType::Date)
    };
    let is_side_time = |name: &str| names::is_other_time(name) || names::is_birth(name);
    let is_beginning = names::is_origin(name) || names::has_word(name, "creation");
    let could_be = |(at, column): &(usize, &Column)| {
        has_times(column)
            && column.nulls == 0
            && !column.is_index
            && ![chosen.event_time, chosen.created_time].contains(&Some(*at))
            && !names::is_birth(&column.name)
            && (has_real_times(column) || !names::suggests_length(&column.name))
            && (is_side_time(name) || is_beginning || !is_side_time(&column.name))
            // The day of the same time says nothing else.
            && !(column.is_type(&DataType::Date) && is_its_day(&column.name))
    };
    let others = columns.iter().enumerate().filter(could_be).take(MOST_NAMED);
    let others: Vec<String> = others.map(|(_, column)| format!("`{}`", column.name)).collect();
    (!others.is_empty() && !names::is_event_time(name)).then(|| {
        phrase!(
            "`{name}` is taken as the event time, but it could also be {}; labels see all values of a row from that time on, so \
             name the right column with {time}",
            others.join(" or ");
            time = Action::option_time()
        )
    })
}

/// Warns if the last row of a table without times seems to be the total of the others.
pub(super) fn total_row(columns: &[Column], chosen: &Chosen) -> Option<Phrase> {
    let keys = || chosen.keys.iter().filter_map(|at| columns.get(*at));
    // A total without a key has its word in another column.
    let others = columns.iter().filter(|_| keys().any(|key| key.nulls > 0));
    let (name, total) =
        keys().chain(others).find_map(|column| Some((&column.name, column.total.as_ref()?)))?;
    chosen.event_time.is_none().then(|| {
        phrase!(
            "the last row has `{total}` in `{name}`; if it sums up the others, remove it, or say {skip_footer} for a CSV file \
             or a workbook";
            skip_footer = Action::skip_footer(1)
        )
    })
}

fn has_times(column: &Column) -> bool {
    has_real_times(column)
        || column.is_epoch && column.digit_dates.example().is_none() && names::time_score(&column.name) > 0
}

/// Whether a column has timestamps or dates, as opposed to numbers that may be times.
pub(super) fn has_real_times(column: &Column) -> bool {
    column.is_type(&DataType::Timestamp) || column.is_type(&DataType::Date)
}

/// Returns the key candidates: columns with names of keys first, then texts, then whole numbers.
fn key_candidates(columns: &[Column], is_time: impl Fn(usize) -> bool) -> Vec<usize> {
    let rank = |(position, column): (usize, &Column)| {
        let Found::Type(data_type) = &column.found else { return None };
        let by_name = names::is_key(&column.name);
        let is_complete = column.nulls == 0 || by_name && column.has_gaps();
        let may_be = is_complete
            && column.is_short
            && !column.is_index
            && !is_time(position)
            && !names::is_label(&column.name)
            && !names::is_time_part(&column.name);
        let rank = match data_type {
            _ if !may_be => None,
            DataType::Int64 | DataType::UInt64 | DataType::String | DataType::Uuid if by_name => Some(0),
            // Warehouses export all whole numbers as such decimals.
            DataType::Decimal { scale: 0, .. } if by_name => Some(0),
            // Data frames turn the keys of a column with gaps into floats. A load checks that they are whole.
            DataType::Float64 if by_name => Some(1),
            DataType::String | DataType::Uuid => Some(2),
            DataType::Int64 | DataType::UInt64 | DataType::Decimal { scale: 0, .. } => Some(3),
            _ => None,
        }?;
        Some((rank, position))
    };
    let mut ranked: Vec<(i32, usize)> = columns.iter().enumerate().filter_map(rank).collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, position)| position).take(MOST_KEYS).collect()
}

/// Chooses the keys, and checks those that the caller gave.
pub(super) fn choose(
    columns: &[Column],
    candidates: &Candidates,
    counted: &Counted,
    known: &Known,
) -> Result<Chosen> {
    let Candidates { keys, ids, event_time, created_time, .. } = candidates.clone();
    if known.event_time.is_none()
        && counted.period().is_some()
        && let (Some(day), Some(rest)) = (event_time.and_then(|at| columns.get(at)), time_of_day(columns))
    {
        return Err(with_key_advice(day_without_time(day, rest), columns, known));
    }
    let created_time = created_time.filter(|_| counted.is_created_later);
    let chosen = |keys: Vec<usize>| {
        let others: Vec<usize> = ids.iter().copied().filter(|at| !keys.contains(at)).collect();
        let identity = events::identity(counted, &keys, &others, created_time.is_some());
        Ok(Chosen { keys, event_time, created_time, identity })
    };
    if keys.is_empty() || !known.keys.is_empty() {
        let wrong = keys.iter().filter_map(|at| columns.get(*at)).find(|column| match &column.found {
            Found::Type(data_type) => KeyType::of(&key_type(data_type)).is_none(),
            _ => true,
        });
        return match wrong {
            Some(column) => Err(Error::NoDefinition(phrase!("column `{}` cannot be a key", column.name))),
            None => chosen(keys),
        };
    }
    let is_named = |at: &usize| columns.get(*at).is_some_and(|column| names::is_key(&column.name));
    let (named, others): (Vec<usize>, Vec<usize>) = keys.into_iter().partition(is_named);
    let Some(mut taken) = keys::choose(counted, &named, &others) else {
        return Err(no_key(match counted.repeated(&[]) {
            0 => "every time occurs once, so all rows seem to be about one thing",
            _ => "no column certainly distinguishes the rows of the same time",
        }));
    };
    if let Some(actor) = events::actor(counted, &taken, &named) {
        return chosen(vec![actor]);
    }
    taken.sort_unstable();
    let found = counted.rows() as u64 - counted.repeated(&taken);
    if found * MOST_ROWS_PER_ENTITY < counted.rows() as u64 {
        let names = taken.iter().filter_map(|at| columns.get(*at)).map(|column| format!("`{}`", column.name));
        return Err(no_key(&format!(
            "with {} as the key, only {found} of {} rows could be looked up",
            names.collect::<Vec<_>>().join(" and "),
            counted.rows()
        )));
    }
    chosen(taken)
}

/// Adds what is wrong with the keys to an error about the time, so that both can be fixed at once. Keys are chosen by counting the rows of
/// each time, so without one, only names and types can be judged.
fn with_key_advice(about_time: Error, columns: &[Column], known: &Known) -> Error {
    let is_time = |at: usize| {
        columns.get(at).is_some_and(|column| {
            has_times(column) || column.is_foreign_date || column.digit_dates.example().is_some()
        })
    };
    let best = key_candidates(columns, is_time).first().and_then(|at| columns.get(*at));
    let about_key = match best {
        _ if !known.keys.is_empty() => return about_time,
        Some(column) if names::is_key(&column.name) => return about_time,
        Some(Column { name, .. }) => {
            phrase!(
                "no column has the name of a key; if `{name}` does not say what a row is about, {advice}";
                advice = key_advice()
            )
        }
        None => phrase!("{NO_KEY}; {advice}"; advice = key_advice()),
    };
    let both = Phrase::join([about_time.phrase(), about_key], "; also, ");
    if matches!(about_time, Error::NoTime(_)) { Error::NoTime(both) } else { Error::NoDefinition(both) }
}

fn no_time(columns: &[Column]) -> Error {
    if let Some(Column { name, .. }) = columns.iter().find(|column| column.is_period) {
        return Error::NoTime(phrase!("no column says when its row happened: `{name}` {PERIOD_ADVICE}"));
    }
    if let Some(column) = columns
        .iter()
        .find(|column| column.is_serial && column.values > 0 && names::time_score(&column.name) > 0)
    {
        return values_for_time(column);
    }
    let looks_like_one =
        |column: &&Column| column.is_type(&DataType::String) && names::time_score(&column.name) > 0;
    // Not the year in which a house was built.
    let is_year =
        |column: &&Column| column.is_type(&DataType::Int64) && column.name.eq_ignore_ascii_case("year");
    let has_month = columns.iter().any(|column| names::has_word(&column.name, "month"));
    if let Some(parts) = parts_of_time(columns) {
        return Error::NoTime(phrase!(
            "no column says when its row happened, but several do together; join them, in pandas `df[\"time\"] = \
             pd.to_datetime({parts})`, or name another column with {time}";
            time = Action::option_time()
        ));
    }
    if let Some(column) =
        columns.iter().find(looks_like_one).or_else(|| columns.iter().find(|column| column.is_foreign_date))
    {
        return text_for_time(column);
    }
    Error::NoTime(match columns.iter().find(is_year).filter(|_| !has_month) {
        Some(Column { name, .. }) => phrase!(
            "no column says when its row happened: `{name}` is a number; convert it, in pandas `df[\"{name}\"] = \
             pd.to_datetime(df[\"{name}\"], format=\"%Y\")`, or name another column with {time}; if the table has one row \
             for each key, such as a list of films, pass {no_time}";
            time = Action::option_time(),
            no_time = Action::option_no_time()
        ),
        None => phrase!(
            "no column says when its row happened; name it with {time}; a table with one row for each key needs none \
             (docs/time.md#tables-without-times)";
            time = Action::option_time()
        ),
    })
}

/// The columns that are a time together, as pandas joins them: `df[["year", "month", "day"]]`.
fn parts_of_time(columns: &[Column]) -> Option<String> {
    let named = |part: &str| columns.iter().find(|column| column.name.eq_ignore_ascii_case(part));
    let parts = ["year", "month", "day", "hour", "minute"].into_iter().map_while(named);
    let parts: Vec<String> = parts.map(|column| format!("\"{}\"", column.name)).collect();
    match parts.len() {
        0 | 1 => None,
        2 => Some(format!("df[[{}]].assign(day=1)", parts.join(", "))),
        _ => Some(format!("df[[{}]]", parts.join(", "))),
    }
}

/// The column that says at what time of its day a row happened.
fn time_of_day(columns: &[Column]) -> Option<&Column> {
    columns.iter().find(|column| match column.name.to_ascii_lowercase().as_str() {
        "time" => column.is_type(&DataType::String),
        "hour" | "hr" => column.is_type(&DataType::Int64),
        _ => false,
    })
}

fn day_without_time(day: &Column, rest: &Column) -> Error {
    if rest.is_time_of_day && rest.nulls == 0 {
        let (day, name) = (&day.name, &rest.name);
        return Error::NoDefinition(phrase!(
            "`{day}` says on which day a row happened, and `{name}` at what time; say {date_and_time}, or name the day \
             with {time} if that is enough";
            date_and_time = Action::date_and_time(format!("{day},{name}")),
            time = Action::option_time()
        ));
    }
    let (day, name) = (&day.name, &rest.name);
    let joined = match rest.is_type(&DataType::String) {
        true => format!("pd.to_datetime(df[\"{day}\"].astype(str) + \" \" + df[\"{name}\"])"),
        false => format!("pd.to_datetime(df[\"{day}\"]) + pd.to_timedelta(df[\"{name}\"], unit=\"h\")"),
    };
    Error::NoDefinition(phrase!(
        "`{day}` says on which day a row happened, and `{name}` at what time; join them, in pandas \
         `df[\"{day}\"] = {joined}`, or name the day with {time} if that is enough";
        time = Action::option_time()
    ))
}

fn text_for_time(column: &Column) -> Error {
    let Column { name, .. } = column;
    if let Some(doubt) = &column.doubt {
        return Error::NoTime(phrase!(
            "no column says when its row happened: `{name}` is text, because {doubt}; or name another column with {time}";
            time = Action::option_time(),
            doubt = doubt
        ));
    }
    Error::NoTime(phrase!(
        "no column says when its row happened: the text of `{name}` is not like 2024-01-31 or 2024-01-31T12:00:00; \
         state its {time_format}, or convert it, in pandas `df[\"{name}\"] = pd.to_datetime(df[\"{name}\"])`, or name another column with {time}";
        time_format = Action::option_time_format(),
        time = Action::option_time()
    ))
}

fn digits_for_time(column: &Column, date: DigitDate) -> Error {
    let Column { name, .. } = column;
    Error::NoTime(phrase!(
        "no column says when its row happened: the numbers of `{name}` look like {date}; {about_digits}, or name another column with {time}";
        time = Action::option_time(),
        about_digits = date.advice(name)
    ))
}

fn values_for_time(column: &Column) -> Error {
    let Column { name, .. } = column;
    if column.is_serial {
        return Error::NoTime(phrase!(
            "no column says when its row happened: `{name}` has numbers; if they are days as spreadsheets count them, say \
             {time_format}, or name another column with {time}";
            time_format = Action::unquoted_time_format("excel"),
            time = Action::option_time()
        ));
    }
    Error::NoDefinition(phrase!(
        "`{name}` seems to say when a row happened, but its values are not known to be times; convert it, in pandas `df[\"{name}\"] = \
         pd.to_datetime(df[\"{name}\"], unit=\"s\", utc=True)` if they are seconds since 1970, or name another column with {time}";
        time = Action::option_time()
    ))
}

fn time_with_gaps(column: &Column) -> Error {
    let Column { name, nulls, .. } = column;
    let rows = if *nulls == 1 { "1 row has".to_owned() } else { format!("{nulls} rows have") };
    let first = column.first_gap.as_ref().map_or(String::new(), |place| format!(", first in {place}"));
    Error::NoDefinition(phrase!(
        "`{name}` seems to say when a row happened, but {rows} no value in it{first}; remove or complete them, or name another \
         column with {time}";
        time = Action::option_time()
    ))
}

fn no_key(why: &str) -> Error {
    Error::NoDefinition(phrase!("{NO_KEY}: {why}; {advice}"; advice = key_advice()))
}

/// What to do if no key is found.
fn key_advice() -> Phrase {
    phrase!(
        "name the key with {key}, or add one, in pandas `df[\"id\"] = df.index` if each row is about another \
         thing, or pass {no_key} if all are about one";
        key = Action::option_key(),
        no_key = Action::option_no_key()
    )
}
