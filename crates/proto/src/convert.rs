//! Conversions between message fields and the types of `lineate-types`.

use lineate_types::{CountsFrom, FileOptionError, FileOptions, Hash, MatchMode, Past};

use crate::{
    Error,
    v1::{self, FeatureStatus},
};

/// The content hash in a text field.
///
/// # Errors
/// The text is not a content hash.
pub fn hash(field: &'static str, text: &str) -> Result<Hash, Error> {
    text.parse().map_err(|cause| Error::field(field, cause))
}

/// The mode in a text field; none if it is empty.
///
/// # Errors
/// The text is not a mode.
pub fn match_mode(field: &'static str, text: &str) -> Result<Option<MatchMode>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    [MatchMode::Known, MatchMode::Event, MatchMode::Served]
        .into_iter()
        .find(|mode| mode.as_str() == text)
        .map(Some)
        .ok_or_else(|| {
            Error::field(field, format!("`{text}` is not a mode; expected known, event or served"))
        })
}

/// The status in one byte of `GetFeaturesReply.statuses`.
///
/// # Errors
/// The byte is not a status.
pub fn cell_status(byte: u8) -> Result<FeatureStatus, Error> {
    match FeatureStatus::try_from(i32::from(byte)) {
        Ok(FeatureStatus::Unspecified) | Err(_) => {
            Err(Error::field("statuses", format!("{byte} is not a feature status")))
        }
        Ok(status) => Ok(status),
    }
}

/// The options in a message; none are stated if it is absent.
///
/// # Errors
/// The separator, the decimal mark or the order of dates is not one.
pub fn file_options(message: Option<v1::FileOptions>) -> Result<FileOptions, Error> {
    let v1::FileOptions {
        separator,
        nulls,
        decimal_mark,
        date_order,
        time_formats,
        time_zone,
        skip_rows,
        encoding,
        sheet,
        skip_footer,
        date_and_time,
    } = message.unwrap_or_default();
    let named = |name: String| Some(name).filter(|name| !name.is_empty());
    Ok(FileOptions {
        separator: stated("separator", &separator, FileOptions::parse_separator)?,
        decimal_mark: stated("decimal_mark", &decimal_mark, str::parse)?,
        date_order: stated("date_order", &date_order, str::parse)?,
        time_zone: named(time_zone),
        encoding: named(encoding),
        sheet: named(sheet),
        date_and_time: named(date_and_time),
        nulls,
        time_formats,
        skip_rows,
        skip_footer,
    })
}

fn stated<T>(
    field: &'static str,
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, FileOptionError>,
) -> Result<Option<T>, Error> {
    (!text.is_empty()).then(|| parse(text)).transpose().map_err(|cause| Error::field(field, cause))
}

impl From<&FileOptions> for v1::FileOptions {
    fn from(options: &FileOptions) -> Self {
        Self {
            separator: options.separator.map(String::from).unwrap_or_default(),
            nulls: options.nulls.clone(),
            decimal_mark: options.decimal_mark.map(|mark| mark.to_string()).unwrap_or_default(),
            date_order: options.date_order.map(|order| order.to_string()).unwrap_or_default(),
            time_formats: options.time_formats.clone(),
            time_zone: options.time_zone.clone().unwrap_or_default(),
            skip_rows: options.skip_rows,
            encoding: options.encoding.clone().unwrap_or_default(),
            sheet: options.sheet.clone().unwrap_or_default(),
            skip_footer: options.skip_footer,
            date_and_time: options.date_and_time.clone().unwrap_or_default(),
        }
    }
}

impl v1::IngestRequest {
    /// Says what the load does to earlier labels, whatever its view says.
    #[must_use]
    pub fn with_past(self, past: Past) -> Self {
        Self { past: past.to_string(), ..self }
    }

    /// Says from when the rows count, whatever their view says.
    #[must_use]
    pub fn with_counts_from(self, counts_from: CountsFrom) -> Self {
        Self { counts_from: counts_from.to_string(), ..self }
    }
}

impl v1::PushOpen {
    /// Says what the push does to earlier labels, whatever its view says.
    #[must_use]
    pub fn with_past(self, past: Past) -> Self {
        Self { past: past.to_string(), ..self }
    }

    /// Says from when the rows count, whatever their view says.
    #[must_use]
    pub fn with_counts_from(self, counts_from: CountsFrom) -> Self {
        Self { counts_from: counts_from.to_string(), ..self }
    }
}

impl v1::CheckFileOptionsReply {
    /// The reply of this release, without the level of its store. Clients of 0.19 refuse options unless both fields are filled.
    pub const CURRENT: Self = Self { last_field: 11, level: 0 };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_read_as_they_print_and_empty_means_the_default() {
        for mode in [MatchMode::Known, MatchMode::Event, MatchMode::Served] {
            assert_eq!(match_mode("mode", mode.as_str()), Ok(Some(mode)));
        }
        assert_eq!(match_mode("mode", ""), Ok(None));
        assert!(match_mode("mode", "Known").is_err());
    }

    #[test]
    fn file_options_come_back_as_they_were_sent() {
        let message = v1::FileOptions {
            separator: "\t".into(),
            nulls: vec!["-".into()],
            decimal_mark: "comma".into(),
            date_order: "dmy".into(),
            time_formats: vec!["%d %b %Y".into()],
            time_zone: "Europe/Berlin".into(),
            skip_rows: Some(0),
            encoding: "koi8-r".into(),
            sheet: "Sales".into(),
            skip_footer: Some(0),
            date_and_time: "Date,Time".into(),
        };
        assert_eq!(file_options(Some(message.clone())).map(|options| (&options).into()), Ok(message.clone()));
        assert_eq!(file_options(None), Ok(FileOptions::default()));
        assert!(file_options(Some(v1::FileOptions { date_order: "ymd".into(), ..message })).is_err());
    }

    #[test]
    fn only_four_bytes_are_statuses() {
        let known: Vec<u8> = (0..=u8::MAX).filter(|byte| cell_status(*byte).is_ok()).collect();
        assert_eq!(known, [1, 2, 3, 4]);
    }
}
