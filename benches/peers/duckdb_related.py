"""Features over orders and their articles by DuckDB, tuned by hand.

An article has few versions, so a hash join with their periods takes the place of an as-of join and its sort.
Departments become numbers, and each order is summed once.
"""

import duckdb
import related
import request
import windows
from related import CODES, WINDOW_US
from windows import TIME


def main() -> None:
    files = windows.read()
    inside = f"e.customer_id = l.customer_id AND e.t >= l.t - {WINDOW_US} AND e.t < l.t"
    with duckdb.connect(config={**request.beside(files.output)}) as connection:
        timer = request.Timer.start()
        connection.execute(f"""
            CREATE TYPE departments AS ENUM (SELECT DISTINCT department FROM '{related.articles(files)}' ORDER BY 1);
            CREATE TABLE articles AS
                SELECT article_id, price, enum_code(department::departments) AS code, epoch_us({TIME}) AS since,
                    lead(since, 1, {2**62}) OVER (PARTITION BY article_id ORDER BY since) AS until
                FROM '{related.articles(files)}';
            CREATE TABLE labels AS SELECT file_row_number AS label, customer_id, {TIME}, epoch_us({TIME}) AS t
                FROM read_parquet('{files.labels}', file_row_number = true);
            CREATE VIEW lines AS SELECT *, epoch_us({TIME}) AS t FROM '{files.events}'""")
        timer.step("read")
        connection.execute(f"""
            SET disabled_optimizers = 'join_order,build_side_probe_side';
            COPY (
                WITH by_department AS (
                    SELECT label, code, count(*) AS n, sum(price) AS total
                    FROM lines e JOIN labels l ON {inside}
                    JOIN articles a ON a.article_id = e.article_id AND since <= l.t AND l.t < until
                    GROUP BY ALL
                ), pooled AS (
                    SELECT label, max(n * {CODES} + {CODES - 1} - code) AS best, count(*) AS different,
                        sum(total) / sum(n) AS mean
                    FROM by_department GROUP BY label
                ), baskets AS (
                    SELECT label, max(total) AS largest_basket
                    FROM (SELECT customer_id, t, order_id, sum(amount) AS total FROM lines GROUP BY ALL) e
                    JOIN labels l ON {inside} GROUP BY label
                )
                SELECT customer_id, {TIME}, enum_range(NULL::departments)[{CODES} - best % {CODES}] AS usual_department,
                    different AS different_department, mean AS mean_price, largest_basket
                FROM labels LEFT JOIN pooled USING (label) LEFT JOIN baskets USING (label) ORDER BY label
            ) TO '{files.output}' (FORMAT parquet)""")
        timer.step("join")
    windows.answer("DuckDB", duckdb.__version__, files, timer)


if __name__ == "__main__":
    main()
