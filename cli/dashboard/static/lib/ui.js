// Preact, with htm's templates in place of JSX. Values in a template are always text, never markup.

import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";
import { useEffect, useLayoutEffect, useState } from "../vendor/preact-hooks.js";

export { render } from "../vendor/preact.js";
export {
  useEffect, useErrorBoundary, useId, useLayoutEffect, useMemo, useRef, useState,
} from "../vendor/preact-hooks.js";

export const html = htm.bind(h);

/**
 * Returns a store for a value that lives outside of components. A component that calls `use()` renders again when the
 * value changes.
 */
export function store(value) {
  const listeners = new Set();
  return {
    get: () => value,
    set(next) {
      value = next;
      listeners.forEach((listener) => listener(next));
    },
    use() {
      const [, setSeen] = useState(value);
      useLayoutEffect(() => {
        listeners.add(setSeen);
        setSeen(value);
        return () => listeners.delete(setSeen);
      }, []);
      return value;
    },
  };
}

const stylesheets = new Set();

/** Loads a stylesheet when it is first needed. */
export function useStylesheet(href) {
  useLayoutEffect(() => {
    if (stylesheets.has(href)) return;
    stylesheets.add(href);
    document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href }));
  }, [href]);
}

/** Renders the component again at an interval. */
export function useTick(intervalMs) {
  const [, setCount] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setCount((count) => count + 1), intervalMs);
    return () => clearInterval(timer);
  }, [intervalMs]);
}
