// The first screen: what is broken, since when, why, and what to do, and then the hosts and stacks with their states.

import { Icon } from "../components/icon.js";
import { Canaries } from "../components/canaries.js";
import { FailingChecks, NewerImages } from "../components/newer_images.js";
import { NotifyTargets } from "../components/notify_targets.js";
import { RunningOperations } from "../components/operations.js";
import { Overview } from "../components/overview.js";
import { Loaded, Page } from "../components/page.js";
import { Problems } from "../components/problems.js";
import { Unprotected } from "../components/unprotected.js";
import { status } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";

function Tile({ label, to, value, total, word }) {
  const known = value >= total ? "ok" : value ? "warning" : "error";
  // Without a leader, the counts are only the last that this manager has heard of.
  const tone = status.use().data.Stale && known === "ok" ? "neutral" : known;
  return html`
    <a class="card tile ${tone}" href=${href(to)}>
      <span class="label">${label}</span>
      <span><strong>${count(value)}</strong> <span class="muted">of ${count(total)} ${word}</span></span>
      <span class="bar"><span style=${{ width: `${total ? Math.min(value / total, 1) * 100 : 0}%` }}></span></span>
    </a>`;
}

function Verdict({ report: { Problems: problems, Omitted }, isOutdated }) {
  const errors = problems.filter((problem) => problem.Severity === "error").length;
  const warnings = problems.length - errors;
  const counts = [errors && plural(errors, "problem"), warnings && plural(warnings, "warning"), Omitted && `${count(Omitted)} more`];
  const text = counts.filter(Boolean).join(", ") || "Nothing is broken";
  const tone = errors ? "error" : warnings ? "warning" : "ok";
  if (isOutdated) return html`<span class="verdict neutral" role="status">Unknown. At the last update: ${text.toLowerCase()}</span>`;
  return html`<span class="verdict ${tone}" role="status"><${Icon} name=${tone} />${text}</span>`;
}

const MAX_NAMED = 5;

function ConditionList({ conditions = {} }) {
  const sentences = Object.entries(conditions).map(([condition, names]) => {
    const more = names.length > MAX_NAMED ? ` and ${count(names.length - MAX_NAMED)} more` : "";
    return `${condition[0].toUpperCase()}${condition.slice(1)}: ${names.slice(0, MAX_NAMED).join(", ")}${more}.`;
  });
  return sentences.length > 0 && html`<p class="muted">${sentences.join(" ")}</p>`;
}

export function Status() {
  const { data, error } = status.use();
  if (!data && error) return html`<${Page} title="Status" />`;
  return html`
    <${Page} title="Status" badge=${data && html`<${Verdict} report=${data} isOutdated=${Boolean(error)} />`}>
      <${Loaded} result=${{ data }}>${({ Summary: { Nodes, Managers, Services, Tasks }, Conditions, Problems: problems, Omitted, Operations, Unprotected: unprotected, NewerImages: newerImages, FailingChecks: failingChecks, HostLoss }) => html`
        <div class="tiles">
          <${Tile} label="Nodes" to="/nodes" value=${Nodes.Ready} total=${Nodes.Total} word="ready" />
          <${Tile} label="Managers" to="/nodes?q=manager" value=${Managers.Reachable} total=${Managers.Total} word="reachable" />
          <${Tile} label="Services" to="/services" value=${Services.Healthy} total=${Services.Total} word="healthy" />
          <${Tile} label="Tasks" to="/services" value=${Tasks.Running} total=${Tasks.Desired} word="running" />
        </div>
        <${Problems} problems=${problems} />
        ${Omitted > 0 && html`<p class="notice">${plural(Omitted, "more problem")} will be listed as these are solved.</p>`}
        <${Canaries} />
        <${Overview} />
        <${ConditionList} conditions=${Conditions} />
        <${RunningOperations} rows=${Operations} />
        <${Unprotected} rows=${unprotected} />
        <${NewerImages} rows=${newerImages} />
        <${FailingChecks} rows=${failingChecks} />
        ${HostLoss && html`<p class="muted">${HostLoss} <a href=${href("/nodes")}>Show each node</a></p>`}
        <${NotifyTargets} />`}
      <//>
    <//>`;
}
