// Brings back a view's scroll position after a reload or the Back button. The browser would try that too early, before
// the view has its data.

import { remember } from "./router.js";

/** Browsers limit how often a page may change its history, so the position is stored only once scrolling pauses. */
const SETTLE_MS = 150;
const RESTORE_MS = 10000;
let restoring = null;
let timer;

const save = () => restoring?.signal.aborted && remember("scrollY", scrollY);

history.scrollRestoration = "manual";
addEventListener("scroll", () => {
  clearTimeout(timer);
  timer = setTimeout(save, SETTLE_MS);
});
addEventListener("click", save, { capture: true });

/** Scrolls to the remembered position as the view grows, or to the top of a new view. The user's input ends that. */
export function restoreScroll() {
  restoring?.abort();
  const attempt = (restoring = new AbortController());
  const top = history.state?.scrollY ?? 0;
  const observer = new ResizeObserver(() => scrollTo(0, top));
  attempt.signal.addEventListener("abort", () => observer.disconnect());
  scrollTo(0, top);
  if (!top) return attempt.abort();
  observer.observe(document.body);
  for (const type of ["wheel", "pointerdown", "keydown"]) addEventListener(type, () => attempt.abort(), { signal: attempt.signal });
  setTimeout(() => attempt.abort(), RESTORE_MS);
}
