// Shows the updates whose canaries await promotion, with their figures and the commands that end the wait.

import { status } from "../lib/api.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Command } from "./parts.js";

const figures = ({ Version, Requests, Errors, ErrorShare, P95Ms }) => [
  `${Version}: ${Requests} ${Requests === 1 ? "request" : "requests"}`,
  Requests > 0 && `${Errors} with 5xx (${(100 * ErrorShare).toFixed(1)} %)`,
  P95Ms !== null && `p95 ${P95Ms} ms`,
].filter(Boolean).join(", ");

/** A leader of the previous release sends no traffic. */
const Traffic = ({ traffic: { Versions = [], Note = "" } = {} }) => html`
  ${Versions.map((version) => html`<div>${figures(version)}</div>`)}
  ${Note && html`<div class="muted">${Note}</div>`}`;

function Notice({ notice: { Service, Title, Since, Traffic: traffic, Commands } }) {
  const to = href(`/services/${encodeURIComponent(Service)}`);
  const actions = html`
    <span class="muted">began <${Ago} time=${Since} /></span>
    ${!location.hash.startsWith(href("/services/")) && html`<a href=${to}>Open the service</a>`}`;
  return html`
    <${Card} title=${Title} actions=${actions}>
      <div class="canaries">
        <div><h3 class="label">Requests</h3><${Traffic} traffic=${traffic} /></div>
        <div><h3 class="label">To go on</h3><${Command} text=${Commands[0]} /></div>
        <div><h3 class="label">To go back</h3><${Command} text=${Commands[1]} /></div>
      </div>
    <//>`;
}

/** Renders a card for each service that waits, or only for the services with these `names`. */
export const Canaries = ({ names }) =>
  (status.use().data?.Canaries ?? [])
    .filter((notice) => !names || names.includes(notice.Service))
    .map((notice) => html`<${Notice} key=${notice.Service} notice=${notice} />`);
