//! Tells the arrow of a lambda from that of JSON.
//!
//! The parser's own lambdas would take `doc -> 'a'` for one, and a column named `lambda` for the start of one. Here a lambda can only be
//! a later argument of a function that takes one.

use datafusion::sql::sqlparser::{
    ast::{Expr, LambdaFunction, LambdaFunctionParameter, LambdaSyntax, OneOrManyWithParens},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan, Whitespace},
};

/// The functions that take a list and a lambda.
const WITH_LAMBDA: [&str; 9] = [
    "any_match",
    "array_any_match",
    "array_filter",
    "array_first",
    "array_transform",
    "list_any_match",
    "list_filter",
    "list_first",
    "list_transform",
];
/// The operator between the parameter and the body of a lambda. No statement can have it.
const MARKER: &str = "the arrow of a lambda";

/// Marks each `x -> …` and `lambda x: …` for [`lambda`].
pub(crate) fn mark_lambdas(tokens: &mut [TokenWithSpan]) {
    let numbered = tokens.iter().map(|token| &token.token).enumerate();
    let words: Vec<(usize, &Token)> =
        numbered.filter(|(_, token)| !matches!(token, Token::Whitespace(_))).collect();
    let marker = || Token::CustomBinaryOperator(MARKER.to_owned());
    // For each open bracket, whether it belongs to a function that takes a lambda.
    let mut open: Vec<bool> = Vec::new();
    let mut changes: Vec<(usize, Token)> = Vec::new();
    let (mut rest, mut follows_name) = (words.as_slice(), false);
    while let [(_, token), following @ ..] = rest {
        match (token, following) {
            (Token::LParen | Token::LBracket | Token::LBrace, _) => open.push(follows_name),
            (Token::RParen | Token::RBracket | Token::RBrace, _) => {
                open.pop();
            }
            _ if open.last() != Some(&true) => {}
            (Token::Comma, [(_, Token::Word(_)), (arrow, Token::Arrow), ..]) => {
                changes.push((*arrow, marker()));
            }
            (Token::Comma, [(first, Token::Word(word)), (_, Token::Word(_)), (colon, Token::Colon), ..])
                if word.keyword == Keyword::LAMBDA =>
            {
                changes.extend([(*first, Token::Whitespace(Whitespace::Space)), (*colon, marker())]);
            }
            _ => {}
        }
        follows_name = matches!(token, Token::Word(word) if takes_lambda(&word.value));
        rest = following;
    }
    for (position, token) in changes {
        tokens[position].token = token;
    }
}

/// Parses a marked lambda, if that comes next.
pub(crate) fn lambda(parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
    let is_next =
        matches!(&parser.peek_nth_token_ref(1).token, Token::CustomBinaryOperator(name) if name == MARKER);
    is_next.then(|| parse_lambda(parser))
}

pub(super) fn takes_lambda(function: &str) -> bool {
    WITH_LAMBDA.iter().any(|name| name.eq_ignore_ascii_case(function))
}

fn parse_lambda(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let parameter = LambdaFunctionParameter { name: parser.parse_identifier()?, data_type: None };
    parser.advance_token();
    Ok(Expr::Lambda(LambdaFunction {
        params: OneOrManyWithParens::One(parameter),
        body: Box::new(parser.parse_expr()?),
        syntax: LambdaSyntax::Arrow,
    }))
}
