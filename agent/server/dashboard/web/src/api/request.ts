import { Store } from "../store";
import { clearToken, token } from "./token";
import { reword } from "./wording";

/** A failed request. `code` is the API's error code, or "unreachable" if no answer arrived. */
export class APIError extends Error {
  constructor(
    readonly code: string,
    message: string,
    readonly hint?: string,
  ) {
    super(message);
  }
}

/** Plain data. A value of a class or an interface does not fit, which excludes events and the objects of libraries. */
export type Data = string | number | boolean | null | undefined | readonly Data[] | { readonly [key: string]: Data };

export interface RequestOptions {
  body?: Data | Blob;
  headers?: Record<string, string>;
  signal?: AbortSignal;
  /** The bearer token, if it is not the current login's. */
  bearer?: string | null;
}

/** Counts the changes that this tab has requested. Queries refresh after each one. */
export const changes = new Store(0);

/** Builds an address and escapes the values in it: path`/v1/users/${name}`. */
export function path(parts: TemplateStringsArray, ...values: (string | number | boolean)[]): string {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/** Sends a request and returns the successful response. It throws an APIError otherwise. */
export async function send(method: string, address: string, options: RequestOptions = {}): Promise<Response> {
  const { body, signal, bearer = token.value } = options;
  const isJSON = body !== undefined && !(body instanceof Blob);
  const headers = {
    ...(bearer && { Authorization: `Bearer ${bearer}` }),
    ...(isJSON && { "Content-Type": "application/json" }),
    ...options.headers,
  };
  const content = isJSON ? JSON.stringify(body) : (body as Blob | undefined);
  const response = await fetch(address, { method, headers, signal, body: content, cache: "no-store" }).catch(() => {
    const hint = method === "GET" ? "" : " The request may still have taken effect.";
    throw new APIError("unreachable", "the host does not answer", "Check the network and the host's agent." + hint);
  });
  if (response.ok) return response;
  if (response.status === 401 && bearer && bearer === token.value) {
    clearToken("Your login has expired or was revoked.");
  }
  const error = await response.json().catch(() => ({}));
  const hint = error.hint?.includes("openapi.json") ? undefined : error.hint; // that hint is for programmers
  const message = error.message ?? `the host answered ${response.status}`;
  throw new APIError(error.code ?? "failed", reword(message), hint && reword(hint));
}

/** Sends a request and returns its decoded JSON, its text, or undefined if the response has no body. */
export async function request<T>(method: string, address: string, options?: RequestOptions): Promise<T> {
  const response = await send(method, address, options);
  if (response.status === 204) return undefined as T;
  return response.headers.get("Content-Type")?.includes("json") ? response.json() : (response.text() as Promise<T>);
}

function change(method: string) {
  return <T = void>(address: string, body?: Data | Blob, headers?: Record<string, string>) =>
    request<T>(method, address, { body, headers }).finally(() => changes.set(changes.value + 1));
}

/** The API's methods. A body is sent as JSON, unless it is a Blob. Every method but `get` refreshes all queries. */
export const api = {
  get: <T>(address: string, signal?: AbortSignal) => request<T>("GET", address, { signal }),
  post: change("POST"),
  put: change("PUT"),
  patch: change("PATCH"),
  delete: change("DELETE"),
};
