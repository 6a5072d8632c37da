// An OpenID provider on loopback, which accepts any name: node provider.mjs SETTINGS.json
// The settings have its `port`, its private `keys`, of which the first signs, the `consoles` that it knows, and the `secret` of its clients.
// As the specification has it, groups are only at its UserInfo endpoint, and a refresh token needs `offline_access` with `prompt=consent`.
// With `renewed_s`, its ID tokens and refresh tokens last that long. A second use of a refresh token then ends the sign-in.
// `accounts` is read for each request. It has the groups of some people, or null if they are disabled.
// It prints a line when it listens, one for each fetch of its keys, and each refresh token.
import { readFileSync } from "node:fs";
import Provider from "oidc-provider";

const settings = () => JSON.parse(readFileSync(process.argv[2], "utf8"));
const { port, keys, consoles, secret, renewed_s } = settings();
const many = Array.from({ length: 150 }, (_, number) => `00000000-0000-4000-8000-${String(number).padStart(12, "0")}`);
const groups = { ann: [...many, "analysts"] };
const workload = (id) => ({
  client_id: id,
  client_secret: secret,
  grant_types: ["client_credentials"],
  response_types: [],
  redirect_uris: [],
});

function show(context, body) {
  context.type = "html";
  context.body = `<!doctype html><title>Provider</title><link rel="icon" href="data:,">${body}`;
}

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys },
  cookies: { keys: [secret] },
  clients: [
    {
      client_id: "lineate",
      client_secret: secret,
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: consoles.map((url) => `${url}/signin/done`),
    },
    ...["nightly", "hourly", "brief"].map(workload),
  ],
  pkce: { required: () => true },
  claims: { openid: ["sub"], groups: ["groups"] },
  rotateRefreshToken: true,
  ttl: {
    IdToken: renewed_s ?? 7200,
    RefreshToken: renewed_s ?? 600,
    AccessToken: 600,
    Grant: 600,
    Interaction: 600,
    Session: 600,
    ClientCredentials: (_context, _token, client) => (client.clientId === "brief" ? 1 : 600),
  },
  findAccount(_context, sub) {
    const own = { ...groups, ...settings().accounts }[sub];
    return own === null ? undefined : { accountId: sub, claims: () => ({ sub, groups: own ?? [] }) };
  },
  renderError: (context, error) => show(context, error.error),
  features: {
    // Its pages load a font from another host.
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      enabled: true,
      getResourceServerInfo: (_context, resource) => ({
        scope: "",
        audience: resource.replace("urn:", ""),
        accessTokenFormat: "jwt",
      }),
    },
  },
});

provider.use(async (context, next) => {
  if (context.path === "/jwks") console.log("keys fetched");
  if (!context.path.startsWith("/interaction/")) return next();
  const { params, session } = await provider.interactionDetails(context.req, context.res);
  const { login, consent } = context.query;
  if (params.prompt === "consent" && !consent) {
    return show(context, '<form><button name="consent" value="yes">Allow</button><button name="consent" value="no">Deny</button></form>');
  }
  const accountId = login ?? session?.accountId;
  if (!accountId) return show(context, '<form><input name="login" aria-label="Name"><button>Continue</button></form>');
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = consent === "no" ? { error: "access_denied" } : { login: { accountId }, consent: { grantId: await grant.save() } };
  context.redirect(await provider.interactionResult(context.req, context.res, result));
});
provider.on("refresh_token.saved", (token) => console.log(`refresh token ${token.jti}`));
provider.listen(port, "127.0.0.1", () => console.log("listening"));
