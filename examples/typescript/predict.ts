// Looks up the features of a model over HTTP, and logs a prediction for each customer.
//
//   npm ci
//   curl -s http://127.0.0.1:7401/openapi.json | npx openapi-typescript --output lineate.d.ts
//   npx tsc
//   node build/predict.js 127.0.0.1:7401 7 8
import createClient from "openapi-fetch";
import type { paths } from "./lineate.js";

// Keys stay text, because JavaScript rounds integers beyond 2^53.
const [address, ...customers] = process.argv.slice(2);
const token = process.env.LINEATE_TOKEN;
const lineate = createClient<paths>({
  baseUrl: `http://${address}`,
  headers: token ? { authorization: `Bearer ${token}` } : {},
});

/** Your model goes here. A missing value is null. */
function score(spent: unknown): number {
  if (typeof spent !== "number") return 0.5;
  return spent < 10 ? 0.9 : 0.1;
}

// Name the version that scores below. After a promotion, an alias would log its outputs under another version.
const found = await lineate.POST("/v1/lookup/{service}", {
  params: { path: { service: "model:churn@v1" } },
  body: { entities: customers.map((id) => ({ customer_id: id })), receipt: true },
});
if (!found.data?.receipt) throw new Error(found.error?.message);
const scores = found.data.entities.map((entity) => score(entity.features.daily__spent.value));
for (const [row, customer] of customers.entries()) {
  console.log(`customer ${customer}: ${scores[row]}`);
}

const logged = await lineate.POST("/v1/predictions", {
  body: { receipt: found.data.receipt, outputs: scores },
});
if (!logged.data) throw new Error(logged.error.message);
console.log(`logged ${logged.data.rows} predictions of ${logged.data.model}`);
