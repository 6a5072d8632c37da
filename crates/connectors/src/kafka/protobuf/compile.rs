//! Compiles a schema of Protobuf with its imports. Reads no file.
//!
//! Registries leave out the imports that their serializers have built in. Those with common types are defined here. The others mostly define
//! options, which decoding does not need. So options are removed, and a missing import only matters if a field has one of its types.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use prost::Message;
use prost_reflect::{
    FileDescriptor,
    prost_types::{
        DescriptorProto, EnumDescriptorProto, FileDescriptorProto, MessageOptions, UninterpretedOption,
    },
};
use protox::{
    Compiler,
    file::{File, FileResolver, GoogleFileResolver},
};

/// The name of the schema itself, for which a registry has none.
const ROOT: &str = "registered-schema.proto";
/// The deepest nesting of braces. The parser is recursive.
const MOST_DEPTH: usize = 32;
/// The most bytes of a schema with its imports.
const MOST_BYTES: usize = 8 * 1024 * 1024;

/// The texts from the registry, by the names with which they are imported.
struct RegisteredFiles(BTreeMap<String, String>);

pub(super) fn compile(text: &str, imports: &[(String, String)]) -> Result<FileDescriptor, String> {
    let mut texts: BTreeMap<String, String> = imports.iter().cloned().collect();
    texts.insert(ROOT.to_owned(), text.to_owned());
    if texts.values().map(String::len).sum::<usize>() > MOST_BYTES {
        return Err(format!("with its imports, it has more than {MOST_BYTES} bytes"));
    }
    if texts.values().any(|text| depth_of(text) > MOST_DEPTH) {
        return Err(format!("it has more than {MOST_DEPTH} levels"));
    }
    let mut compiler = Compiler::with_file_resolver(RegisteredFiles(texts));
    compiler.open_file(ROOT).map_err(|cause| format!("it does not compile: {cause}"))?;
    compiler.descriptor_pool().get_file_by_name(ROOT).ok_or_else(|| "it does not compile".to_owned())
}

impl FileResolver for RegisteredFiles {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Ok(well_known) = GoogleFileResolver::new().open_file(name) {
            return Ok(well_known);
        }
        let text = self.0.get(name).cloned().unwrap_or_else(|| built_in(name));
        // Some serializers register a compiled schema in base64, and some registries return that.
        let compiled = BASE64_STANDARD.decode(&text).ok();
        let mut file = match compiled.and_then(|bytes| FileDescriptorProto::decode(bytes.as_slice()).ok()) {
            Some(file) => file,
            None => FileDescriptorProto::from(File::from_source(name, &text)?),
        };
        file.name = Some(name.to_owned());
        file.options = None;
        file.source_code_info = None;
        file.service.clear();
        file.extension.clear();
        file.message_type.iter_mut().for_each(strip_message);
        file.enum_type.iter_mut().for_each(strip_enum);
        Ok(File::from_file_descriptor_proto(file))
    }
}

fn strip_message(message: &mut DescriptorProto) {
    let is_map_entry = message.options.as_ref().is_some_and(|options| {
        options.map_entry() || options.uninterpreted_option.iter().any(|option| enables(option, "map_entry"))
    });
    message.options =
        is_map_entry.then(|| MessageOptions { map_entry: Some(true), ..MessageOptions::default() });
    message.extension.clear();
    message.extension_range.clear();
    message.field.iter_mut().for_each(|field| field.options = None);
    message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
    message.nested_type.iter_mut().for_each(strip_message);
    message.enum_type.iter_mut().for_each(strip_enum);
}

fn strip_enum(enumeration: &mut EnumDescriptorProto) {
    if let Some(options) = &mut enumeration.options {
        options.uninterpreted_option.retain(|option| enables(option, "allow_alias"));
    }
    enumeration.value.iter_mut().for_each(|value| value.options = None);
}

fn enables(option: &UninterpretedOption, name: &str) -> bool {
    let has_name = matches!(option.name.as_slice(), [only] if !only.is_extension && only.name_part == name);
    has_name && option.identifier_value() == "true"
}

/// The deepest nesting of braces outside of comments and strings.
fn depth_of(text: &str) -> usize {
    let mut rest = text.chars();
    let mut depth = 0_usize;
    let mut deepest = 0_usize;
    while let Some(next) = rest.next() {
        let after = rest.as_str();
        match next {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            '/' if after.starts_with('/') => rest = after.split_once('\n').unwrap_or_default().1.chars(),
            '/' if after.starts_with('*') => rest = after[1..].split_once("*/").unwrap_or_default().1.chars(),
            '"' | '\'' => {
                while let Some(quoted) = rest.next().filter(|quoted| *quoted != next && *quoted != '\n') {
                    if quoted == '\\' {
                        rest.next();
                    }
                }
            }
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// The text of an import that the registry has left out. An unknown one defines nothing.
fn built_in(name: &str) -> String {
    let definitions = match name {
        "confluent/type/decimal.proto" | "confluent/types/decimal.proto" => {
            "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"
        }
        "google/type/calendar_period.proto" => {
            "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4; QUARTER = 5;
               HALF = 6; YEAR = 7; }"
        }
        "google/type/color.proto" => {
            "import 'google/protobuf/wrappers.proto';
             message Color { float red = 1; float green = 2; float blue = 3; .google.protobuf.FloatValue alpha = 4; }"
        }
        "google/type/date.proto" => "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }",
        "google/type/datetime.proto" => {
            "import 'google/protobuf/duration.proto';
             message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5;
               int32 seconds = 6; int32 nanos = 7;
               oneof time_offset { .google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
             message TimeZone { string id = 1; string version = 2; }"
        }
        "google/type/dayofweek.proto" => {
            "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4; FRIDAY = 5;
               SATURDAY = 6; SUNDAY = 7; }"
        }
        "google/type/decimal.proto" => "message Decimal { string value = 1; }",
        "google/type/expr.proto" => {
            "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }"
        }
        "google/type/fraction.proto" => "message Fraction { int64 numerator = 1; int64 denominator = 2; }",
        "google/type/interval.proto" => {
            "import 'google/protobuf/timestamp.proto';
             message Interval { .google.protobuf.Timestamp start_time = 1; .google.protobuf.Timestamp end_time = 2; }"
        }
        "google/type/latlng.proto" => "message LatLng { double latitude = 1; double longitude = 2; }",
        "google/type/money.proto" => "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
        "google/type/month.proto" => {
            "enum Month { MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6; JULY = 7;
               AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12; }"
        }
        "google/type/phone_number.proto" => {
            "message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; }
               oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }"
        }
        "google/type/postal_address.proto" => {
            "message PostalAddress { int32 revision = 1; string region_code = 2; string language_code = 3; string postal_code = 4;
               string sorting_code = 5; string administrative_area = 6; string locality = 7; string sublocality = 8;
               repeated string address_lines = 9; repeated string recipients = 10; string organization = 11; }"
        }
        "google/type/quaternion.proto" => "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }",
        "google/type/timeofday.proto" => {
            "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"
        }
        _ => "",
    };
    let package = if name.starts_with("confluent/") { "confluent.type" } else { "google.type" };
    format!("syntax = 'proto3'; package {package}; {definitions}")
}
