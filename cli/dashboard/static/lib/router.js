// Routes by the URL's fragment, which holds a view's path and query, such as #/services/web?q=failed.

import { store, useState } from "./ui.js";

function parse() {
  const [, path, query] = location.hash.match(/^#?([^?]*)\??(.*)$/);
  return { path: path.startsWith("/") ? path : "/", query: Object.fromEntries(new URLSearchParams(query)) };
}

export const route = store(parse());
addEventListener("hashchange", () => route.set(parse()));

/** Returns a query string such as `?a=1`, without the empty values. An array gives one parameter for each element. */
export function queryString(query = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) => [value].flat().map((each) => [name, each]));
  const text = new URLSearchParams(pairs.filter(([, value]) => (value ?? "") !== "")).toString();
  return text && `?${text}`;
}

export const href = (path, query) => `#${path}${queryString(query)}`;

export function go(path, query) {
  location.hash = href(path, query);
}

/** Changes parameters of the present URL, without an entry in the history. */
export function setQuery(changes) {
  const { path, query } = route.get();
  history.replaceState(history.state, "", href(path, { ...query, ...changes }));
  route.set(parse());
}

/** Stores a value in the present entry of the browser's history, which a reload and the Back button bring back. */
export const remember = (key, value) => history.replaceState({ ...history.state, [key]: value }, "");

/** Works like `useState`, but also remembers the value in the present entry of the browser's history. */
export function useRemembered(key, initial) {
  const [value, setValue] = useState(history.state?.[key] ?? initial);
  const set = (next) => {
    remember(key, next);
    setValue(next);
  };
  return [value, set];
}

/** Returns the values of the `:names` of `pattern` in `path`, or null if the path does not match. */
export function match(pattern, path) {
  const found = path.match(new RegExp(`^${pattern.replace(/:(\w+)/g, "(?<$1>[^/]+)")}$`));
  try {
    return found && Object.fromEntries(Object.entries(found.groups ?? {}).map(([k, v]) => [k, decodeURIComponent(v)]));
  } catch {
    return null; // a stray % in the URL
  }
}
