// The frame of the page: the navigation, the theme, the connection's state, and the view that the URL names.

import { Toast } from "./components/action.js";
import { Icon } from "./components/icon.js";
import { Card, Empty, Page } from "./components/page.js";
import { Ago } from "./components/parts.js";
import { followEvents, may, refresh, session, status, useApi } from "./lib/api.js";
import { capitalized, sentenceCase } from "./lib/format.js";
import { href, match, route } from "./lib/router.js";
import { restoreScroll } from "./lib/scroll.js";
import { html, render, useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "./lib/ui.js";
import { VIEWS } from "./views/index.js";

const STATUS_INTERVAL_MS = 2000;
/**
 * After this time without a new status, the page reports a lost connection. A cut network gives no error until a
 * request times out.
 */
const SILENCE_MS = 10000;
const LOST = {
  token: ["This page has no valid token.", "Open the address that pyswarm dashboard printed. Each start prints a new one."],
  stopped: ["Connection lost: pyswarm dashboard is no longer running.", "Start it again, and open the address that it prints."],
  locked: ["The swarm is locked.", html`This manager has restarted, and needs the unlock key. Run <code>pyswarm swarm unlock</code> on its host.`],
};

/** Polls the swarm's status and the user's session, and stores both for all views. It renders nothing. */
function Follower() {
  const { data, error, readAt } = useApi("/pyswarm/status", { on: () => true, everyMs: STATUS_INTERVAL_MS });
  const user = useApi("/session").data;
  const last = useRef({});
  useLayoutEffect(() => session.set(user), [user]);
  useLayoutEffect(() => {
    status.set({ data, error, readAt });
    if (last.current.data && !error && (last.current.error || last.current.data.Stale !== data.Stale)) refresh();
    last.current = { data, error };
    if (error) return undefined;
    let timer;
    const watch = () => {
      clearTimeout(timer);
      const silence = new Error("the swarm does not answer");
      if (!document.hidden) timer = setTimeout(() => status.set({ data, readAt, error: silence }), SILENCE_MS);
    };
    watch();
    document.addEventListener("visibilitychange", watch);
    return () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", watch);
    };
  }, [data, error]);
  return null;
}

function Banner() {
  const { data, error, readAt } = status.use();
  if (!error) {
    return data?.Stale && html`
      <p class="banner warning" role="alert"><strong>This manager reaches no leader.</strong> This is what it last knew, and nothing can be changed through it.</p>`;
  }
  const [title, remedy] = LOST[error.code] ?? [data ? "Connection lost, trying again." : "Cannot read the swarm's state.", sentenceCase(error.message)];
  return html`
    <p class="banner error">
      <span role="alert"><strong>${title}</strong> ${remedy}</span>
      ${readAt && html`<span>Last update: <${Ago} time=${readAt} /></span>`}
    </p>`;
}

function Theme() {
  const [choice, setChoice] = useState(localStorage.getItem("theme") ?? "system");
  useLayoutEffect(() => {
    const system = matchMedia("(prefers-color-scheme: dark)");
    system.onchange = () => {
      document.documentElement.dataset.theme = choice === "system" ? (system.matches ? "dark" : "light") : choice;
    };
    system.onchange();
    localStorage.setItem("theme", choice);
    return () => {
      system.onchange = null;
    };
  }, [choice]);
  return html`
    <select aria-label="Theme" value=${choice} onChange=${(event) => setChoice(event.target.value)}>
      ${["system", "light", "dark"].map((name) => html`<option value=${name}>${capitalized(name)} theme</option>`)}
    </select>`;
}

function Sidebar({ path }) {
  const user = session.use();
  const { data, error } = status.use();
  const problems = data ? data.Problems.length + data.Omitted : 0;
  const [tone, state] = error ? ["error", error.code === "locked" ? "Locked" : "Disconnected"] : !data ? ["", "Connecting"] : data.Stale ? ["warning", "No leader"] : ["ok", "Live"];
  const link = (view) => html`
    <a href=${href(view.path)} aria-current=${path === view.path || path.startsWith(`${view.path}/`) ? "page" : undefined}>
      <${Icon} name=${view.icon} />${view.title}
      ${view.path === "/" && problems > 0 && html`<span class="count ${data.Healthy ? "warning" : "error"}">${problems}<span class="unseen"> to check</span></span>`}
    </a>`;
  return html`
    <header class="sidebar">
      <a class="brand" href=${href("/")}><img src="icon.svg" alt="" />pyswarm</a>
      <nav aria-label="Views">${VIEWS.filter((view) => view.icon && may(user ?? { Role: "viewer" }, view.role)).map(link)}</nav>
      <div class="session">
        <span class="connection ${tone}">${state}</span>
        ${user && html`
          <span class="wide">${[user.Name, user.Role].filter(Boolean).join(", ")}${user.Stacks.length > 0 && ` of ${user.Stacks.join(", ")}`}</span>
          <span class="wide" title=${user.Endpoint}>${user.Swarm}</span>`}
        <${Theme} />
      </div>
    </header>`;
}

const Message = ({ title, children }) => html`<${Page} title=${title}><${Card}><${Empty} title=${title}>${children}<//><//><//>`;

function View({ path, query }) {
  const user = session.use();
  // Preact calls its callback as a method, which `reportError` refuses, so that function is wrapped.
  const [failure] = useErrorBoundary((error) => reportError(error));
  const found = VIEWS.find((view) => match(view.path, path));
  if (failure) return html`<${Message} title="This view has failed">Reload the page, and report this if it happens again: ${String(failure)}<//>`;
  if (!found) return html`<${Message} title="No such page">Go to the <a href=${href("/")}>status</a>.<//>`;
  if (found.role && !user) return null;
  if (found.role && !may(user, found.role)) {
    return html`<${Message} title="This needs the role ${found.role}">You have the role ${user.Role}. An admin can change it with pyswarm user update.<//>`;
  }
  return html`<${found.view} params=${match(found.path, path)} query=${query} />`;
}

function App() {
  const { path, query } = route.use();
  const main = useRef();
  const firstPath = useRef(path);
  // As after a page load, the keyboard and screen readers start at the top of a new view.
  useEffect(() => {
    if (firstPath.current === path) return;
    firstPath.current = null;
    main.current.focus({ preventScroll: true });
  }, [path]);
  useLayoutEffect(() => void restoreScroll(), [path]);
  return html`
    <${Follower} />
    <button type="button" class="skip" onClick=${() => main.current.focus()}>Skip to the content</button>
    <${Sidebar} path=${path} />
    <div class="content">
      <${Banner} />
      <main ref=${main} tabindex="-1"><${View} key=${path} path=${path} query=${query} /></main>
    </div>
    <${Toast} />`;
}

addEventListener("keydown", (event) => {
  const filter = document.querySelector("main input[type=search]");
  if (event.key === "/" && filter && !event.target.closest("input, textarea, select, dialog")) {
    event.preventDefault();
    filter.focus();
  }
});
render(html`<${App} />`, document.getElementById("app"));
followEvents();
