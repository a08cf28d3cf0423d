import { Store } from "../store";

const key = "vzcluster.token";
const stored = () => sessionStorage.getItem(key) ?? localStorage.getItem(key);

/** The bearer token, or null if nobody is logged in. */
export const token = new Store(stored());

/** Why the last login ended, if the user did not end it. */
export const logoutReason = new Store("");

/** Stores a session for all tabs. An API token can be valid for months, so it stays in this tab only. */
export function setToken(value: string, kind: "session" | "api") {
  sessionStorage.removeItem(key);
  (kind === "session" ? localStorage : sessionStorage).setItem(key, value);
  logoutReason.set("");
  token.set(value);
}

export function clearToken(reason = "") {
  sessionStorage.removeItem(key);
  localStorage.removeItem(key);
  logoutReason.set(reason);
  token.set(null);
}

/** Returns the secret that exempts this browser from the limits that others have used up with guesses at a user. */
export const deviceKey = (user: string) => localStorage.getItem(`vzcluster.device.${user}`) ?? undefined;

export const setDeviceKey = (user: string, value: string) => localStorage.setItem(`vzcluster.device.${user}`, value);

addEventListener("storage", () => token.set(stored()));
