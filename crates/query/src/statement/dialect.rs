//! The dialect of SQL: what `DataFusion` understands, with times behind tables.

use std::{any::TypeId, cell::Cell};

use datafusion::sql::sqlparser::{
    ast::Expr,
    dialect::{Dialect, GenericDialect, Precedence},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};
use lineate_types::Revision;

use crate::{additions::syntax::lambda, corrections::syntax::distinct_from};

/// Like [`GenericDialect`], also with `FROM view FOR SYSTEM_TIME AS OF time`.
#[derive(Debug)]
pub(super) struct SqlDialect {
    /// The expressions that the parser may still begin. It tries some forms one after the other, each with everything inside. So
    /// without a limit, `position(position(position(…)))` would take twice as long with each level.
    pub(super) steps: Cell<usize>,
    pub(super) revision: Revision,
}

/// Turns features of the parser on.
macro_rules! supports {
    ($($feature:ident)*) => {
        $(fn $feature(&self) -> bool {
            true
        })*
    };
}

impl Dialect for SqlDialect {
    fn dialect(&self) -> TypeId {
        TypeId::of::<GenericDialect>()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        GenericDialect.is_identifier_start(character)
    }

    /// Includes `@`, so that `weather@v1` needs no quotes.
    fn is_identifier_part(&self, character: char) -> bool {
        GenericDialect.is_identifier_part(character)
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        let steps = self.steps.get().checked_sub(1);
        self.steps.set(steps.unwrap_or_default());
        // Other errors would make the parser try the next form.
        if steps.is_none() { Some(Err(ParserError::RecursionLimitExceeded)) } else { lambda(parser) }
    }

    /// The arrows of JSON bind like `||`, as in PostgreSQL. The parser would read `doc ->> 'a' || 'b'` as `doc ->> ('a' || 'b')`.
    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        match &parser.peek_token_ref().token {
            Token::Arrow | Token::LongArrow => Some(Ok(self.prec_value(Precedence::MulDivModOp))),
            // It is no operator here, so it can be an alias.
            Token::Word(word) if word.keyword == Keyword::GLOB => Some(Ok(self.prec_unknown())),
            _ => None,
        }
    }

    fn parse_infix(&self, parser: &mut Parser<'_>, left: &Expr, _: u8) -> Option<Result<Expr, ParserError>> {
        distinct_from(parser, left, self.revision)
    }

    fn supports_numeric_literal_underscores(&self) -> bool {
        self.revision.keeps_digits()
    }

    supports! {
        supports_table_versioning
        // What the generic dialect has for queries.
        allow_extract_custom
        allow_extract_single_quotes
        support_map_literal_syntax
        supports_array_typedef_with_brackets
        supports_bitwise_shift_operators
        supports_comma_separated_trim
        supports_cte_without_as
        supports_data_type_signed_suffix
        supports_dictionary_syntax
        supports_explain_with_utility_options
        supports_extract_comma_syntax
        supports_filter_during_aggregation
        supports_from_first_select
        supports_group_by_expr
        supports_group_by_with_modifier
        supports_interval_options
        supports_left_associative_joins_without_parens
        supports_limit_comma
        supports_named_fn_args_with_assignment_operator
        supports_nested_comments
        supports_parens_around_table_factor
        supports_partition_by_after_order_by
        supports_pipe_operator
        supports_select_wildcard_except
        supports_select_wildcard_exclude
        supports_select_wildcard_ilike
        supports_select_wildcard_rename
        supports_select_wildcard_replace
        supports_string_escape_constant
        supports_struct_literal
        supports_try_convert
        supports_unicode_string_literal
        supports_values_as_table_factor
        supports_window_clause_named_window_reference
        supports_window_function_null_treatment_arg
    }
}
