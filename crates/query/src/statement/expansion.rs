//! Counts the tables of a statement as the query engine will see them, and how deeply its expressions are nested.
//!
//! A query in a `WITH` clause is planned again wherever it is named. So a short statement can become a huge plan:
//! `WITH a AS (SELECT 1), b AS (SELECT 2 FROM a, a AS x), c AS (SELECT 3 FROM b, b AS x), …` doubles with each query. This counts without
//! planning, in one pass over the statement.
//!
//! Expressions are copied too: wherever their alias is named, for each grouping set, and for a comparison with `ALL` or `ANY`.

use std::{collections::BTreeMap, ops::ControlFlow, ptr};

use datafusion::sql::{
    parser::{CopyToSource, Statement},
    sqlparser::ast::{
        BinaryOperator, Expr, GroupByExpr, ObjectName, Query, Select, SelectItem, Value, Visitor,
    },
};

use crate::walk;

/// The most copies of an operand of `ALL` or `ANY`.
const COMPARED_COPIES: usize = 6;
/// So many bytes of a text count as one more part of an expression.
const PART_BYTES: usize = 128;
/// The name of a column without an alias, and of any column that `GROUP BY` names by its position.
const BY_POSITION: &str = "";

/// The tables of a statement, with everything that it names written out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Expansion {
    /// Each counts as often as it is planned.
    pub(super) tables: usize,
    /// How many `WITH` clauses are nested.
    pub(super) nested: usize,
    /// How many operators are nested. In `a OR b OR c`, the first two are an operand of the last `OR`.
    pub(super) operators: usize,
    /// How many columns the sets have by which a query groups its rows. `CUBE (a, b, …)` stands for all combinations.
    pub(super) grouped: usize,
    /// Whether a `GROUP BY` ends in `WITH ROLLUP` or something like that. The query engine would ignore it.
    pub(super) has_ignored_groups: bool,
    /// How many operators, names and constants all expressions have, with their copies.
    pub(super) parts: usize,
    /// The most items of a `SELECT` list.
    pub(super) selected: usize,
    /// The most `*` of a `SELECT` list.
    pub(super) wildcards: usize,
}

/// An expression that is being visited.
#[derive(Default, Clone, Copy)]
struct Around {
    /// How often its operands are planned.
    copies: usize,
    /// Whether it is part of an item of a `SELECT` list. These cannot name aliases.
    is_selected: bool,
    /// The parts of the statement before it.
    parts_before: usize,
}

/// A name that can be the alias of an expression.
#[derive(Default)]
struct Alias {
    /// Of the largest expression with this name.
    parts: usize,
    uses: usize,
}

#[derive(Default)]
struct Counter {
    /// The tables of each query that is named in a `WITH` clause. If a name occurs several times, the largest one counts.
    named: BTreeMap<String, usize>,
    /// The names of queries that will be visited, by their addresses.
    names: BTreeMap<usize, String>,
    /// The tables so far, and whether there is a `WITH` clause, of each query that is being visited. The first entry is the statement.
    open: Vec<(usize, bool)>,
    nested: usize,
    /// The expressions around the one that is being visited, with it.
    around: Vec<Around>,
    operators: usize,
    grouped: usize,
    has_ignored_groups: bool,
    /// The names of the items of `SELECT` lists that will be visited, by their addresses.
    items: BTreeMap<usize, String>,
    aliases: BTreeMap<String, Alias>,
    /// Without the copies for aliases.
    parts: usize,
    selected: usize,
    wildcards: usize,
}

/// Counts the tables of a statement.
pub(super) fn expansion(statement: &Statement) -> Expansion {
    let mut counter = Counter { open: vec![(0, false)], ..Counter::default() };
    visit(statement, &mut counter);
    let tables = counter.open.first().map_or(0, |(tables, _)| *tables);
    let copied = counter.aliases.values().map(|alias| alias.parts.saturating_mul(alias.uses));
    let parts = copied.fold(counter.parts, usize::saturating_add);
    let Counter { nested, operators, grouped, has_ignored_groups, selected, wildcards, .. } = counter;
    Expansion { tables, nested, operators, grouped, has_ignored_groups, parts, selected, wildcards }
}

fn visit(statement: &Statement, counter: &mut Counter) {
    // The counter never breaks off.
    let _: ControlFlow<()> = match statement {
        Statement::Statement(statement) => walk::visit(statement, counter),
        Statement::Explain(explain) => {
            visit(&explain.statement, counter);
            ControlFlow::Continue(())
        }
        Statement::CopyTo(copy) => match &copy.source {
            CopyToSource::Query(query) => walk::visit(query, counter),
            CopyToSource::Relation(_) => ControlFlow::Continue(()),
        },
        Statement::CreateExternalTable(_) | Statement::CreateExternalCatalog(_) | Statement::Reset(_) => {
            ControlFlow::Continue(())
        }
    };
}

/// The columns in all sets of a `GROUP BY`. The sets of several expressions are combined.
fn grouped(expressions: &[Expr]) -> usize {
    let (_, columns) = expressions.iter().fold((1_usize, 0_usize), |(sets, columns), expression| {
        let (more_sets, more_columns) = match expression {
            Expr::Cube(items) => {
                let combinations = 2_usize.saturating_pow(u32::try_from(items.len()).unwrap_or(u32::MAX));
                (combinations, combinations.saturating_mul(items.len()) / 2)
            }
            Expr::Rollup(items) => (items.len() + 1, items.len() * (items.len() + 1) / 2),
            Expr::GroupingSets(sets) => (sets.len(), sets.iter().map(Vec::len).sum()),
            _ => (1, 1),
        };
        let combined = columns.saturating_mul(more_sets).saturating_add(sets.saturating_mul(more_columns));
        (sets.saturating_mul(more_sets), combined)
    });
    columns
}

/// How often the operands of an expression are planned.
fn copies(expression: &Expr) -> usize {
    match expression {
        Expr::AnyOp { compare_op: BinaryOperator::Eq, .. } => 1,
        Expr::AnyOp { .. } | Expr::AllOp { .. } => COMPARED_COPIES,
        Expr::Cube(items) => 2_usize.saturating_pow(u32::try_from(items.len()).unwrap_or(u32::MAX)),
        Expr::Rollup(items) => items.len(),
        _ => 1,
    }
}

impl Counter {
    fn use_alias(&mut self, name: String, uses: usize) {
        let alias = self.aliases.entry(name).or_default();
        alias.uses = alias.uses.saturating_add(uses);
    }

    fn add(&mut self, more: usize) {
        if let Some((tables, _)) = self.open.last_mut() {
            *tables = tables.saturating_add(more);
        }
    }
}

impl Visitor for Counter {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        for named in query.with.iter().flat_map(|with| &with.cte_tables) {
            let address = ptr::from_ref(named.query.as_ref()).addr();
            self.names.insert(address, named.alias.name.value.to_lowercase());
        }
        self.open.push((0, query.with.is_some()));
        self.nested = self.nested.max(self.open.iter().filter(|(_, has_with)| *has_with).count());
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let (tables, _) = self.open.pop().unwrap_or_default();
        match self.names.remove(&ptr::from_ref(query).addr()) {
            Some(name) => {
                let known = self.named.entry(name).or_default();
                *known = tables.max(*known);
            }
            None => self.add(tables),
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        if let GroupByExpr::Expressions(expressions, _) = &select.group_by {
            self.grouped = self.grouped.max(grouped(expressions));
            let positions = expressions.iter().filter(|key| matches!(key, Expr::Value(_))).count();
            self.use_alias(BY_POSITION.to_owned(), positions);
        }
        let mut wildcards = 0_usize;
        for item in &select.projection {
            let (expression, name) = match item {
                SelectItem::ExprWithAlias { expr, alias } => (expr, alias.value.to_lowercase()),
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAliases { expr, .. } => {
                    (expr, BY_POSITION.to_owned())
                }
                SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) => {
                    wildcards += 1;
                    continue;
                }
            };
            self.items.insert(ptr::from_ref(expression).addr(), name);
        }
        self.selected = self.selected.max(select.projection.len());
        self.wildcards = self.wildcards.max(wildcards);
        let (GroupByExpr::Expressions(_, ignored) | GroupByExpr::All(ignored)) = &select.group_by;
        self.has_ignored_groups |= !ignored.is_empty();
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, relation: &ObjectName) -> ControlFlow<()> {
        let name = match relation.0.as_slice() {
            [name] => name.as_ident().map(|name| name.value.to_lowercase()),
            _ => None,
        };
        // A query without tables is also planned each time.
        let tables = name.and_then(|name| self.named.get(&name)).map_or(1, |tables| (*tables).max(1));
        self.add(tables);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expression: &Expr) -> ControlFlow<()> {
        let outer = self.around.last().copied().unwrap_or(Around { copies: 1, ..Around::default() });
        let is_subquery =
            matches!(expression, Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. });
        let is_item = self.items.contains_key(&ptr::from_ref(expression).addr());
        let is_selected = (outer.is_selected || is_item) && !is_subquery;
        self.around.push(Around {
            copies: outer.copies.saturating_mul(copies(expression)),
            is_selected,
            parts_before: self.parts,
        });
        self.operators = self.operators.max(self.around.len());
        self.parts = self.parts.saturating_add(outer.copies);
        if let Expr::Identifier(name) = expression
            && !is_selected
        {
            self.use_alias(name.value.to_lowercase(), outer.copies);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &Expr) -> ControlFlow<()> {
        let around = self.around.pop().unwrap_or_default();
        if let Expr::Value(constant) = expression
            && let Value::SingleQuotedString(text) = &constant.value
        {
            self.parts = self.parts.saturating_add(around.copies.saturating_mul(text.len() / PART_BYTES));
        }
        if let Some(name) = self.items.remove(&ptr::from_ref(expression).addr()) {
            let parts = self.parts.saturating_sub(around.parts_before);
            for known in [name, BY_POSITION.to_owned()] {
                let alias = self.aliases.entry(known).or_default();
                alias.parts = alias.parts.max(parts);
            }
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::parse_unchecked;

    fn counted(sql: &str) -> (usize, usize) {
        let Expansion { tables, nested, .. } = expansion(&parse_unchecked(sql).expect(sql).statement);
        (tables, nested)
    }

    #[test]
    fn tables_count_as_often_as_they_are_planned() {
        assert_eq!(counted("SELECT 1"), (0, 0));
        assert_eq!(counted("SELECT * FROM a JOIN b ON a.x = b.x WHERE y IN (SELECT y FROM c)"), (3, 0));
        assert_eq!(counted("EXPLAIN SELECT * FROM a"), (1, 0));
        let twice = "WITH t AS (SELECT * FROM a, b) SELECT * FROM t JOIN T AS other ON t.x = other.x";
        assert_eq!(counted(twice), (4, 1));
        // The inner name counts for both, which is more than is planned.
        let shadowed =
            "WITH t AS (WITH t AS (SELECT * FROM a, a AS b, a AS c) SELECT * FROM t) SELECT * FROM t";
        assert_eq!(counted(shadowed), (3, 2));
        let recursive = "WITH RECURSIVE t AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM t) SELECT * FROM t";
        assert_eq!(counted(recursive), (1, 1));
    }

    #[test]
    fn columns_count_in_each_set_by_which_rows_are_grouped() {
        for (by, columns) in [
            ("a, b", 2),
            ("CUBE (a, b, c)", 12),
            ("ROLLUP (a, b, c)", 6),
            ("GROUPING SETS ((a, b), (c), ())", 3),
            ("a, CUBE (b, c)", 8),
            ("ROLLUP (a, b), GROUPING SETS ((c), (d))", 12),
        ] {
            let statement = parse_unchecked(&format!("SELECT 1 FROM t GROUP BY {by}")).expect(by).statement;
            assert_eq!(expansion(&statement).grouped, columns, "{by}");
        }
    }

    #[test]
    fn a_short_statement_can_have_very_many_tables() {
        let mut sql = "WITH t0 AS (SELECT 1 AS x)".to_owned();
        for level in 1..=60 {
            let before = level - 1;
            sql += &format!(", t{level} AS (SELECT a.x FROM t{before} AS a, t{before} AS b)");
        }
        assert_eq!(counted(&format!("{sql} SELECT * FROM t60")), (1 << 60, 1));
    }
}
