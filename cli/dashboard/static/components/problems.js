// Shows the problems that `pyswarm status` reports.

import { status } from "../lib/api.js";
import { count } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Icon } from "./icon.js";
import { Ago, Command } from "./parts.js";

const MAX_AFFECTED = 12;
/** How many problems start unfolded. The others start folded, so that all titles fit on the screen. */
const MAX_UNFOLDED = 4;
const serviceHref = (name) => href(`/services/${encodeURIComponent(name)}`);
const PLACES = {
  service: (name) => [serviceHref(name), "Open the service"],
  node: (name) => [href(`/nodes/${encodeURIComponent(name)}`), "Open the node"],
  swarm: () => [href("/nodes"), "Open the nodes"],
  volume: () => [href("/volumes"), "Open the volumes"],
  backup: () => [href("/volumes"), "Open the volumes"],
  domain: () => [href("/domains"), "Open the domains"],
  network: () => [href("/map"), "Open the map"],
};

const Quote = ({ label, text }) => text && html`<figure><figcaption class="label">${label}</figcaption><pre>${text}</pre></figure>`;

function Problem({ problem, isUnfolded }) {
  const { Severity, Title, Since, Cause, Detail, Log, Remedy, LastResort, Commands, Affected } = problem;
  const [to, label] = PLACES[problem.Kind]?.(problem.Name) ?? [];
  const isOpen = to === location.hash || (problem.isOwn && location.hash.startsWith(href(`/${problem.Kind}s/`)));
  return html`
    <details class="card problem ${Severity}" open=${isUnfolded}>
      <summary>
        <${Icon} name=${Severity} />
        <h2><span class="unseen">${Severity}: </span>${Title}</h2>
        ${Since && html`<span class="muted">began <${Ago} time=${Since} /></span>`}
      </summary>
      <div class="problem-body">
        <div class="why">
          <h3 class="label">Why</h3>
          <p>${Cause}</p>
          <${Quote} label="Detail" text=${Detail} />
          <${Quote} label="Last lines of the task's log" text=${Log.join("\n")} />
          ${Affected.length > 0 && html`
            <p class="chips">
              <span class="muted">Affects</span>
              ${Affected.slice(0, MAX_AFFECTED).map((name) => html`<a href=${serviceHref(name)}>${name}</a>`)}
              ${Affected.length > MAX_AFFECTED && html`<span class="muted">and ${count(Affected.length - MAX_AFFECTED)} more</span>`}
            </p>`}
        </div>
        <div class="remedy">
          <h3 class="label">What to do</h3>
          <p>${Remedy}</p>
          ${LastResort && html`<h3 class="label">Last resort</h3><p>${LastResort}</p>`}
          ${Commands.map((text) => html`<${Command} key=${text} text=${text} />`)}
          ${to && !isOpen && html`<p><a href=${to}>${label}</a></p>`}
        </div>
      </div>
    </details>`;
}

export const Problems = ({ problems }) =>
  problems.map((problem, index) => html`<${Problem} key=${problem.ID} problem=${problem} isUnfolded=${index < MAX_UNFOLDED} />`);

/**
 * Returns the problems of the objects of `kind` with these names. For services, it includes other problems that affect
 * them.
 */
export function useProblems(kind, names) {
  return (status.use().data?.Problems ?? [])
    .map((problem) => ({ ...problem, isOwn: problem.Kind === kind && names.includes(problem.Name) }))
    .filter(({ isOwn, Affected }) => isOwn || (kind === "service" && Affected.some((name) => names.includes(name))));
}
