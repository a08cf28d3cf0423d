// The ways to log in. Each ends with a session, which all tabs share.
import { APIError, request, type Data } from "./request";
import type { LoginLink, LoginMethods, OIDCStart, Session } from "./schema";
import { deviceKey, setDeviceKey, setToken } from "./token";

const post = <T>(address: string, body: Data, bearer: string | null = null) =>
  request<T>("POST", address, { body, bearer });

export const loginMethods = () => request<LoginMethods>("GET", "/v1/sessions/methods", { bearer: null });

export async function logInWithLink(code: string) {
  setToken((await post<Session>("/v1/sessions", { code })).token, "session");
}

/** Throws an APIError with the code "totp_required" if only the code is missing. */
export async function logInWithPassword(user: string, password: string, code: string) {
  const session = await post<Session>("/v1/sessions/password", { user, password, code, device_key: deviceKey(user) });
  setDeviceKey(user, session.device_key!);
  setToken(session.token, "session");
}

/** Exchanges the token for a session that ends with it, so that the browser does not store the token. */
export async function logInWithToken(bearer: string) {
  if (!/^[!-~]+$/.test(bearer)) throw new APIError("usage", "This is not an API token.", "Paste the token alone.");
  await request("GET", "/v1/whoami", { bearer });
  try {
    await logInWithLink((await post<LoginLink>("/v1/login-links", {}, bearer)).code);
  } catch {
    setToken(bearer, "api"); // a cluster with a full disk cannot store a session
  }
}

const pendingKey = "vzcluster.oidc";
const redirect_uri = `${location.origin}/`;

/** Leaves for the identity provider's login page. */
export async function startProviderLogin() {
  const { url, state, verifier } = await post<OIDCStart>("/v1/sessions/oidc/start", { redirect_uri });
  sessionStorage.setItem(pendingKey, JSON.stringify({ state, verifier, page: location.hash }));
  location.assign(url);
}

/** Reports whether the identity provider has just sent the browser back. */
export const isProviderAnswer = () => new URLSearchParams(location.search).has("state");

/** Returns the page on which the login began. It refuses an answer to a login that this tab has not started. */
export async function finishProviderLogin(): Promise<string> {
  const answer = new URLSearchParams(location.search);
  history.replaceState(null, "", "/"); // keeps the code out of the history
  const { state, verifier, page } = JSON.parse(sessionStorage.getItem(pendingKey) ?? "{}");
  sessionStorage.removeItem(pendingKey);
  if (answer.get("state") !== state) throw new APIError("denied", "This tab did not start that login.", "Try again.");
  if (answer.has("error")) {
    const why = answer.get("error_description") ?? answer.get("error")!;
    throw new APIError("denied", "The identity provider refused the login.", why);
  }
  const session = await post<Session>("/v1/sessions/oidc", { redirect_uri, verifier, state, code: answer.get("code") });
  setToken(session.token, "session");
  return page;
}
