-- Compares the versions of the model `churn` by their logged predictions. A lower Brier score is better.
-- `outcomes` is a view of your own, with the key `prediction_id` and what happened later.
--
--   lineate sql --file champion_challenger.sql
SELECT
    model,
    count(*) AS predictions,
    count(churned) AS outcomes,
    avg(CAST((output > 0.5) = churned AS DOUBLE)) AS accuracy,
    avg(power(output - CAST(churned AS DOUBLE), 2)) AS brier
FROM churn_predictions LEFT JOIN outcomes USING (prediction_id)
GROUP BY model
ORDER BY model
