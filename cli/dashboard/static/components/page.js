// The components with which views are laid out.

import { status } from "../lib/api.js";
import { sentenceCase } from "../lib/format.js";
import { html, useEffect } from "../lib/ui.js";
import { Command } from "./parts.js";

export function Page({ title, parent, badge, actions, children }) {
  const errors = status.use().data?.Problems.filter((problem) => problem.Severity === "error").length;
  useEffect(() => {
    document.title = `${errors ? `(${errors}) ` : ""}${title} · pyswarm`;
  }, [title, errors]);
  return html`
    <header class="page-head">
      <div>
        ${parent && html`<a class="parent" href=${parent.href}>${parent.title}</a>`}
        <div class="page-title"><h1>${title}</h1>${badge}</div>
      </div>
      <div class="toolbar">${actions}</div>
    </header>
    ${children}`;
}

/** Renders a card with an optional title and toolbar. With `flush`, the content has no padding, which suits a table. */
export const Card = ({ title, actions, flush, children }) => html`
  <section class="card ${flush ? "flush" : ""}">
    ${title && html`<header><h2>${title}</h2><div class="toolbar">${actions}</div></header>`}
    ${children}
  </section>`;

/**
 * Renders a list of labelled values. `items` are pairs of a label and a value, and pairs without a value are left out.
 */
export const Facts = ({ items }) => html`
  <dl class="facts">
    ${items.filter(([, value]) => value || value === 0).map(([label, value]) => html`<div key=${label}><dt>${label}</dt><dd>${value}</dd></div>`)}
  </dl>`;

/** Renders the placeholder for an empty list. The children and the command tell the user what to do next. */
export const Empty = ({ title, command, children }) => html`
  <div class="empty">
    <strong>${title}</strong>
    ${children && html`<p>${children}</p>`}
    ${command && html`<${Command} text=${command} />`}
  </div>`;

/**
 * Renders the loading state or the error of a `useApi` result, and calls its child with the data once there is any.
 * `what` names the data in messages.
 */
export function Loaded({ result: { data, error }, what = "This view", children }) {
  if (error?.code === "leaderless") return html`<p class="notice">${what} needs a leader, and returns with it.</p>`;
  // The frame reports a lost connection or a locked swarm, once for the whole page.
  const isReported = ["unreachable", "stopped", "token", "locked"].includes(error?.code);
  const notice = error && !isReported && html`<p class="notice error" role="alert">${sentenceCase(error.message)}</p>`;
  if (data === undefined) return notice || html`<p class="loading" role="status">${error ? "Waiting for the swarm…" : "Loading…"}</p>`;
  return html`${notice}${children(data)}`;
}
