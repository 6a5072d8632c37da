//! What the server and its dialect support. JDBC throws an exception if a tool asks for a fact that is missing here.

use std::collections::BTreeMap;

use arrow_flight::{
    error::FlightError,
    sql::{
        SqlInfo, SqlNullOrdering, SqlOuterJoinsSupportLevel, SqlSupportedCaseSensitivity,
        SqlSupportedGroupBy, SqlSupportedResultSetConcurrency, SqlSupportedResultSetType,
        SqlSupportedSubqueries, SqlSupportedTransaction, SqlSupportedUnions, SqlTransactionIsolationLevel,
        metadata::{SqlInfoData, SqlInfoDataBuilder},
    },
};
use lineate_types::limits;

const TEXTS: [(SqlInfo, &str); 9] = [
    (SqlInfo::FlightSqlServerName, "Lineate"),
    (SqlInfo::FlightSqlServerVersion, env!("CARGO_PKG_VERSION")),
    (SqlInfo::FlightSqlServerArrowVersion, arrow::ARROW_VERSION),
    (SqlInfo::SqlIdentifierQuoteChar, "\""),
    (SqlInfo::SqlSearchStringEscape, "\\"),
    (SqlInfo::SqlExtraNameCharacters, ""),
    (SqlInfo::SqlCatalogTerm, "catalog"),
    (SqlInfo::SqlSchemaTerm, "project"),
    (SqlInfo::SqlProcedureTerm, "procedure"),
];

const TRUE: &[SqlInfo] = &[
    SqlInfo::FlightSqlServerSql,
    SqlInfo::FlightSqlServerCancel,
    SqlInfo::FlightSqlServerBulkIngestion,
    SqlInfo::SqlAllTablesAreSelectable,
    SqlInfo::SqlSupportsColumnAliasing,
    SqlInfo::SqlNullPlusNullIsNull,
    SqlInfo::SqlSupportsTableCorrelationNames,
    SqlInfo::SqlSupportsExpressionsInOrderBy,
    SqlInfo::SqlSupportsOrderByUnrelated,
    SqlInfo::SqlSupportsNonNullableColumns,
    SqlInfo::SqlCatalogAtStart,
    SqlInfo::SqlCorrelatedSubqueriesSupported,
    SqlInfo::SqlMaxRowSizeIncludesBlobs,
];

const FALSE: &[SqlInfo] = &[
    SqlInfo::FlightSqlServerReadOnly,
    SqlInfo::FlightSqlServerSubstrait,
    SqlInfo::FlightSqlServerIngestTransactionsSupported,
    SqlInfo::SqlDdlCatalog,
    SqlInfo::SqlDdlSchema,
    SqlInfo::SqlDdlTable,
    // An alias may be the name of its table.
    SqlInfo::SqlSupportsDifferentTableCorrelationNames,
    // Only the backslash escapes.
    SqlInfo::SqlSupportsLikeEscapeClause,
    SqlInfo::SqlSupportsIntegrityEnhancementFacility,
    SqlInfo::SqlSelectForUpdateSupported,
    SqlInfo::SqlStoredProceduresSupported,
    SqlInfo::SqlTransactionsSupported,
    SqlInfo::SqlDataDefinitionCausesTransactionCommit,
    SqlInfo::SqlDataDefinitionsInTransactionsIgnored,
    SqlInfo::SqlBatchUpdatesSupported,
    SqlInfo::SqlSavepointsSupported,
    SqlInfo::SqlNamedParametersSupported,
    SqlInfo::SqlLocatorsUpdateCopy,
    SqlInfo::SqlStoredFunctionsUsingCallSyntaxSupported,
];

/// Facts that are one value of an enum.
const CHOICES: [(SqlInfo, i32); 3] = [
    (SqlInfo::FlightSqlServerTransaction, SqlSupportedTransaction::None as i32),
    (SqlInfo::SqlIdentifierCase, SqlSupportedCaseSensitivity::SqlCaseSensitivityLowercase as i32),
    (SqlInfo::SqlNullOrdering, SqlNullOrdering::SqlNullsSortedHigh as i32),
];

/// Facts that have a bit for each supported value of an enum.
const SETS: &[(SqlInfo, &[i32])] = &[
    (
        SqlInfo::SqlSupportedGroupBy,
        &[
            SqlSupportedGroupBy::SqlGroupByUnrelated as i32,
            SqlSupportedGroupBy::SqlGroupByBeyondSelect as i32,
        ],
    ),
    (
        SqlInfo::SqlOuterJoinsSupportLevel,
        &[
            SqlOuterJoinsSupportLevel::SqlLimitedOuterJoins as i32,
            SqlOuterJoinsSupportLevel::SqlFullOuterJoins as i32,
        ],
    ),
    (
        SqlInfo::SqlSupportedSubqueries,
        &[
            SqlSupportedSubqueries::SqlSubqueriesInComparisons as i32,
            SqlSupportedSubqueries::SqlSubqueriesInExists as i32,
            SqlSupportedSubqueries::SqlSubqueriesInIns as i32,
            SqlSupportedSubqueries::SqlSubqueriesInQuantifieds as i32,
        ],
    ),
    (
        SqlInfo::SqlSupportedUnions,
        &[SqlSupportedUnions::SqlUnion as i32, SqlSupportedUnions::SqlUnionAll as i32],
    ),
    (
        SqlInfo::SqlSupportedTransactionsIsolationLevels,
        &[SqlTransactionIsolationLevel::SqlTransactionNone as i32],
    ),
    (SqlInfo::SqlSupportedResultSetTypes, &[SqlSupportedResultSetType::SqlResultSetTypeForwardOnly as i32]),
    (
        SqlInfo::SqlSupportedConcurrenciesForResultSetForwardOnly,
        &[SqlSupportedResultSetConcurrency::SqlResultSetConcurrencyReadOnly as i32],
    ),
    // All of these need statements that write.
    (SqlInfo::SqlSupportedGrammar, &[]),
    (SqlInfo::SqlAnsi92SupportedLevel, &[]),
    (SqlInfo::SqlSchemasSupportedActions, &[]),
    (SqlInfo::SqlCatalogsSupportedActions, &[]),
    (SqlInfo::SqlSupportedPositionedCommands, &[]),
];

/// 0 means that there is no limit of its own.
const NUMBERS: &[(SqlInfo, usize)] = &[
    (SqlInfo::SqlMaxStatementLength, limits::SQL_BYTES),
    (SqlInfo::SqlMaxCharLiteralLength, limits::SQL_TEXT_BYTES),
    (SqlInfo::SqlMaxColumnsInSelect, limits::SQL_TERMS),
    (SqlInfo::SqlMaxTablesInSelect, limits::SQL_TABLES),
    (SqlInfo::SqlDbSchemaNameLength, limits::NAME_BYTES),
    (SqlInfo::SqlDefaultTransactionIsolation, SqlTransactionIsolationLevel::SqlTransactionNone as usize),
    (SqlInfo::SqlMaxBinaryLiteralLength, 0),
    (SqlInfo::SqlMaxCatalogNameLength, 0),
    (SqlInfo::SqlMaxColumnNameLength, 0),
    (SqlInfo::SqlMaxColumnsInGroupBy, 0),
    (SqlInfo::SqlMaxColumnsInIndex, 0),
    (SqlInfo::SqlMaxColumnsInOrderBy, 0),
    (SqlInfo::SqlMaxColumnsInTable, 0),
    (SqlInfo::SqlMaxConnections, 0),
    (SqlInfo::SqlMaxCursorNameLength, 0),
    (SqlInfo::SqlMaxIndexLength, 0),
    (SqlInfo::SqlMaxProcedureNameLength, 0),
    (SqlInfo::SqlMaxRowSize, 0),
    (SqlInfo::SqlMaxStatements, 0),
    (SqlInfo::SqlMaxTableNameLength, 0),
    (SqlInfo::SqlMaxUsernameLength, 0),
];

/// All facts.
///
/// # Errors
/// Arrow cannot build their table.
pub(super) fn all() -> Result<SqlInfoData, FlightError> {
    let mut facts = SqlInfoDataBuilder::new();
    TEXTS.into_iter().for_each(|(fact, text)| facts.append(fact, text));
    TRUE.iter().for_each(|fact| facts.append(*fact, true));
    FALSE.iter().for_each(|fact| facts.append(*fact, false));
    CHOICES.into_iter().for_each(|(fact, choice)| facts.append(fact, choice));
    for (fact, values) in SETS {
        facts.append(*fact, values.iter().fold(0_i32, |bits, value| bits | 1 << value));
    }
    NUMBERS.iter().for_each(|(fact, number)| facts.append(*fact, *number as i64));
    // There is `CAST`, but not the function `CONVERT`.
    facts.append(SqlInfo::SqlSupportsConvert, BTreeMap::<i32, Vec<i32>>::new());
    facts.build()
}
