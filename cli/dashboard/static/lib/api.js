// Keeps what the page shows up to date: the swarm's events say when to read something again.

import { ApiError, get } from "./http.js";
import { store, useLayoutEffect, useRef, useState } from "./ui.js";

export { get, lines, post, stream } from "./http.js";

const RETRY_MS = 2000;
/** How often data is read again without an event, as not all changes have events. */
const DEFAULT_INTERVAL_MS = 30000;
const MIN_PAUSE_MS = 250;
/**
 * After a request, the page pauses for this multiple of the request's duration, so that a large list cannot keep a
 * manager busy.
 */
const PAUSE_FACTOR = 4;
/**
 * The paths that need a leader. Without a quorum they are not requested, as they would wait and hold up other requests.
 */
const NEEDS_LEADER = /^\/(audit|tasks\/|pyswarm\/(usage|operations|networks|projects|timeline))/;
const ROLES = ["viewer", "operator", "admin"];

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

async function visible() {
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

const listeners = new Set();

/**
 * Calls `listener(events, missed)` with each batch of events; `missed` says that some were lost. Returns a function
 * that unsubscribes.
 */
export function onEvents(listener) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Makes every component on the page read its data again. */
export const refresh = () => listeners.forEach((listener) => listener([], true));

/**
 * Polls for the swarm's events and passes them to the listeners, for as long as the page is open. A hidden tab does not
 * poll, as all tabs share the browser's six connections.
 */
export async function followEvents() {
  let next;
  for (;;) {
    await visible();
    const request = new AbortController();
    document.addEventListener("visibilitychange", () => request.abort(), { signal: request.signal });
    try {
      const batch = await get("/changes", { next }, request.signal);
      next = batch.Next;
      listeners.forEach((listener) => listener(batch.Events, batch.Missed));
      await sleep(MIN_PAUSE_MS / 2);
    } catch {
      if (!request.signal.aborted) await sleep(RETRY_MS); // the request for the status reports the reason
    }
    request.abort();
  }
}

/** The latest result of `/pyswarm/status`, which the frame reads for all views. */
export const status = store({});
export const session = store(null);
export const useSession = () => session.use();
export const may = (user, role = "viewer") => ROLES.indexOf(user?.Role) >= ROLES.indexOf(role);

/**
 * Fetches `path`, and fetches it again every `everyMs` and after each event that matches `on`, a list of types or a
 * predicate. Returns `data`, which is kept after an `error`, the time `readAt` of that data, and the function `reload`.
 */
export function useApi(path, { query, on = [], everyMs = DEFAULT_INTERVAL_MS } = {}) {
  const key = JSON.stringify([path, query]);
  const [result, setResult] = useState({});
  const latest = useRef({}).current;
  latest.concerns = Array.isArray(on) ? (event) => on.includes(event.Type) : on;

  // With useEffect, the first request would wait until the view has been painted.
  useLayoutEffect(() => {
    if (!path) return undefined;
    const ended = new AbortController();
    let isOutdated = false;
    let wake = () => {};
    latest.reload = () => {
      isOutdated = true;
      wake();
    };
    const unsubscribe = onEvents((events, missed) => (missed || events.some(latest.concerns)) && latest.reload());

    async function follow() {
      while (!ended.signal.aborted) {
        isOutdated = false;
        const startedMs = performance.now();
        let pauseMs = RETRY_MS;
        try {
          // Without a quorum, only this manager's own state can be read.
          const isStale = status.get().data?.Stale;
          if (isStale && NEEDS_LEADER.test(path)) throw new ApiError("this needs a leader", 503, "leaderless");
          const data = await get(path, { ...query, stale: isStale ? 1 : null }, ended.signal);
          setResult({ key, data, readAt: Date.now() });
          pauseMs = Math.max(MIN_PAUSE_MS, Math.min((performance.now() - startedMs) * PAUSE_FACTOR, everyMs));
        } catch (error) {
          if (ended.signal.aborted) return;
          setResult((last) => ({ ...(last.key === key && last), key, error }));
          isOutdated ||= !(error.status >= 400 && error.status < 500);
        }
        await sleep(pauseMs);
        if (!isOutdated) {
          await new Promise((resolve) => {
            const timer = setTimeout(resolve, everyMs - pauseMs);
            wake = () => resolve(clearTimeout(timer));
          });
        }
        await visible();
      }
    }
    follow();
    return () => {
      ended.abort();
      // The data would be out of date if the same path is asked for again later.
      setResult({});
      unsubscribe();
      wake();
    };
  }, [key, everyMs]);

  return { ...(result.key === key && result), reload: () => latest.reload?.() };
}
