import { Store, useStore } from "./store";

/** The address after "#". For "#/containers/101?x=1", `segments` is ["containers", "101"]. */
export interface Route {
  segments: string[];
  query: URLSearchParams;
}

function parse(): Route {
  const [, path, query] = location.hash.match(/^#?([^?]*)\??(.*)$/)!;
  return { segments: path.split("/").filter(Boolean).map(decode), query: new URLSearchParams(query) };
}

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

const route = new Store(parse());
addEventListener("hashchange", () => route.set(parse()));

export const useRoute = () => useStore(route);

/** Returns the link to a page: href("containers", 101) is "#/containers/101". */
export const href = (...segments: (string | number)[]) => "#/" + segments.map(encodeURIComponent).join("/");

/** Opens a link from `href`. With `replace`, the current address leaves the browser's history. */
export function navigate(link: string, { replace = false } = {}) {
  history[replace ? "replaceState" : "pushState"](null, "", link);
  route.set(parse());
}

/** Keeps a filter in the address, so that reloading and going back preserve it. The empty string means not set. */
export function useParam(name: string): [string, (value: string) => void] {
  const set = (value: string) => {
    const query = new URLSearchParams(route.value.query);
    if (value) query.set(name, value);
    else query.delete(name);
    const text = query.toString();
    navigate(href(...route.value.segments) + (text && "?" + text), { replace: true });
  };
  return [useRoute().query.get(name) ?? "", set];
}
