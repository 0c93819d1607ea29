// Sends requests to the dashboard's server.

import { queryString } from "./router.js";

/**
 * Stores the token of `#token=...` for reloads and other tabs, and removes it from the address bar. Returns whether the
 * URL had a token.
 */
function takeToken() {
  const given = location.hash.match(/^#token=([\w-]+)$/);
  if (!given) return false;
  localStorage.setItem("token", given[1]);
  history.replaceState(null, "", "#/");
  return true;
}
takeToken();
addEventListener("hashchange", () => takeToken() && location.reload());

/**
 * A failed request. `code` is the API's error code, or "unreachable" (the swarm does not answer), "stopped" (`pyswarm
 * dashboard` has ended), "token" (the token is invalid) or "leaderless".
 */
export class ApiError extends Error {
  constructor(message, status, code) {
    super(message);
    Object.assign(this, { status, code });
  }
}

async function request(method, path, { query, body, signal } = {}) {
  let response;
  try {
    response = await fetch(`/api${path}${queryString(query)}`, {
      method,
      signal,
      headers: { Authorization: `Bearer ${localStorage.getItem("token")}` },
      body: body === undefined || body instanceof Uint8Array ? body : JSON.stringify(body),
    });
  } catch (error) {
    throw signal?.aborted ? error : new ApiError("pyswarm dashboard is no longer running", 0, "stopped");
  }
  if (response.ok) return response;
  const { message, code } = await response.json();
  throw new ApiError(message, response.status, response.status === 401 ? "token" : code);
}

export const get = async (path, query, signal) => (await request("GET", path, { query, signal })).json();

export const post = async (path, options) => (await request("POST", path, options)).json();

/** Sends a request, and yields the bytes of its answer as they arrive. */
export async function* stream(path, { method = "GET", ...options } = {}) {
  const reader = (await request(method, path, options)).body.getReader();
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) yield part.value;
  } finally {
    reader.cancel().catch(() => {}); // rejects with the error that was just thrown
  }
}

/** Sends a request, and yields the lines of its answer as they arrive. */
export async function* lines(path, options) {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of stream(path, options)) {
    const complete = (rest + decoder.decode(chunk, { stream: true })).split("\n");
    rest = complete.pop();
    yield* complete;
  }
  if (rest) yield rest;
}
