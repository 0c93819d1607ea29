// The views of the swarm's events and of its audit trail.

import { Choice } from "../components/choice.js";
import { Card, Empty, Loaded, Page } from "../components/page.js";
import { Badge, Command } from "../components/parts.js";
import { Table } from "../components/table.js";
import { useApi } from "../lib/api.js";
import { capitalized, moment, taskError, taskName } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html, useMemo, useState, useStylesheet } from "../lib/ui.js";

const TYPES = ["service", "task", "node", "network", "secret", "config", "backup", "operation", "standby"];
const PERIODS = { "1h": "Last hour", "24h": "Last day", "168h": "Last week", "": "All" };
const PAST_TENSE = { create: "created", update: "updated", remove: "removed" };
const NOT_DETAILS = new Set(["name", "service.id", "service.name", "node.id", "standby.id", "awaitspromotion"]);
const TONES = {
  error: ["failed", "rejected", "down", "unreachable", "unhealthy", "paused", "rollback_paused"],
  warning: ["rollback_started", "rollback_completed", "disconnected", "drain", "orphaned", "cancelled"],
  ok: ["current", "running", "ready", "completed", "complete", "reachable"],
  busy: ["updating", "awaits_promotion"],
};

const timeColumn = {
  title: "Time",
  sort: (row) => row.timeMs,
  cell: (row) => html`<time class="muted" datetime=${new Date(row.timeMs).toISOString()}>${moment(row.timeMs)}</time>`,
};

/** Returns a table row for each event, the newest first. `describe` supplies the fields that depend on the view. */
const rowsOf = (events, describe) =>
  events.map((event, index) => ({ key: index, timeMs: event.timeNano / 1e6, type: event.Type, ...describe(event, event.Actor.Attributes) })).reverse();

/** Returns an event's attributes as one text, such as `replicas 1 → 3` for `replicas.old` and `replicas.new`. */
function details(attributes, shownElsewhere) {
  const names = new Set(Object.keys(attributes).map((key) => key.replace(/\.(old|new)$/, "")));
  return [...names].filter((name) => !NOT_DETAILS.has(name) && name !== shownElsewhere).sort().map((name) => {
    if (name in attributes) return name === "error" ? taskError(attributes.error) : `${name} ${attributes[name]}`;
    const [before, after] = [attributes[`${name}.old`], attributes[`${name}.new`]];
    return `${name} ${before ? `${before} → ` : ""}${after ?? "none"}`;
  }).join(", ");
}

function describeEvent({ Type, Action, Actor }, attributes) {
  const changed = Action === "update" && ["state", "updatestate", "reachability", "availability"].find((name) => attributes[`${name}.new`]);
  // Docker's state of an update is `paused` while its canaries await promotion.
  const state = attributes["awaitspromotion.new"] === "true" ? "awaits_promotion" : changed ? attributes[`${changed}.new`] : attributes["unhealthy.new"] ? "unhealthy" : Action === "update" && attributes.state;
  const isOfTask = Type === "task" && Action !== "update";
  const path = { service: `/services/${Actor.ID}`, task: `/services/${attributes["service.id"]}`, node: `/nodes/${Actor.ID}`, backup: "/volumes", operation: "/volumes", standby: "/volumes" }[Type];
  return {
    name: taskName(attributes.name ?? Actor.ID),
    path: Action !== "remove" && path,
    what: state ? `${changed === "updatestate" && !/^(updating|rollback|awaits)/.test(state) ? "update " : ""}${state.replace("_", " ")}` : PAST_TENSE[Action] ?? Action,
    tone: Object.keys(TONES).find((tone) => TONES[tone].includes(state)),
    details: isOfTask ? "" : details(attributes, changed || "state"),
  };
}

/** Returns the rows to show and a Pause button. While paused, the rows stay as they were, so that they can be read. */
function usePause(rows) {
  const [held, setHeld] = useState(null);
  const button = html`<button type="button" class=${held ? "primary" : ""} onClick=${() => setHeld(held ? null : rows)}>${held ? "Follow" : "Pause"}</button>`;
  return [held ?? rows, button];
}

export function Events({ query }) {
  useStylesheet("views/events.css");
  const result = useApi("/history", { on: () => true, everyMs: 10000 });
  const [rows, pause] = usePause(useMemo(() => rowsOf(result.data ?? [], describeEvent), [result.data]));
  const type = query.type ?? "";
  // By default only the failures of tasks are shown, as each task passes through many states.
  const shown = rows.filter((row) => (type ? type === "all" || row.type === type : row.type !== "task" || row.tone === "error"));
  const options = { "": "Changes and failures", all: "All events", ...Object.fromEntries(TYPES.map((each) => [each, `${capitalized(each)}s`])) };
  const columns = [
    timeColumn,
    { title: "Type", wide: true, sort: (row) => row.type, cell: (row) => row.type },
    { title: "Name", sort: (row) => row.name, cell: (row) => (row.path ? html`<a href=${href(row.path)}>${row.name}</a>` : row.name) },
    // The details share this cell, so that they are on the screen of a phone too.
    { title: "Event", sort: (row) => row.what, cell: (row) => html`<${Badge} tone=${row.tone}>${row.what}<//><span class="event-details">${row.details}</span>` },
  ];
  return html`
    <${Page} title="Events" actions=${html`<${Choice} label="Type of events" name="type" value=${type} options=${options} />${pause}`}>
      <${Loaded} result=${result}>${() => html`
        <${Card} flush>
          <${Table} label="events" rows=${shown} rowKey=${(row) => row.key} columns=${columns}
            search=${(row) => `${row.type} ${row.name} ${row.what} ${row.details}`} names=${(row) => [row.name]}
            empty=${html`<${Empty} title="No such events yet">They appear here when something changes, such as the replicas of a <a href=${href("/services")}>service</a>.<//>`} />
        <//>`}
      <//>
      <p class="muted">A manager remembers the last 1,000 events of tasks and 1,000 others, since it started.</p>
      <${Command} text="pyswarm events --since 1h${TYPES.includes(type) ? ` --filter type=${type}` : ""}" />
    <//>`;
}

const describeChange = ({ Action, Actor }, attributes) => ({
  ...Object.fromEntries(["who", "from", "manager", "result", "count", "changes"].map((name) => [name, attributes[name] ?? ""])),
  action: Action,
  name: attributes.name || attributes.request || Actor.ID,
});

export function Audit({ query }) {
  useStylesheet("views/events.css");
  const since = query.since === "all" ? "" : Object.hasOwn(PERIODS, query.since) ? query.since : "24h";
  // Refused requests cause no events, so only polling shows them.
  const result = useApi("/audit", { query: { since }, on: (event) => event.Type !== "task", everyMs: 5000 });
  const [rows, pause] = usePause(useMemo(() => rowsOf(result.data ?? [], describeChange), [result.data]));
  const columns = [
    timeColumn,
    { title: "Who", sort: (row) => row.who, cell: (row) => row.who },
    { title: "Change", sort: (row) => `${row.type} ${row.action}`, cell: (row) => `${row.type} ${row.action}` },
    { title: "Name", sort: (row) => row.name, cell: (row) => html`<span class="event-details">${row.name}</span>${row.changes && html`<p class="task-note">${row.changes}</p>`}` },
    {
      title: "Result",
      sort: (row) => row.result,
      cell: (row) => html`<${Badge} tone=${row.result === "ok" ? "ok" : "error"}>${row.result.replaceAll("_", " ")}${row.count && ` ×${row.count}`}<//>`,
    },
    { title: "From", wide: true, sort: (row) => row.from, cell: (row) => html`<span class="event-details muted" title=${row.from}>${row.from.startsWith("/") ? "local socket" : row.from}</span>` },
    { title: "Manager", wide: true, sort: (row) => row.manager, cell: (row) => row.manager },
  ];
  const periods = Object.fromEntries(Object.entries(PERIODS).map(([key, text]) => [key || "all", text]));
  const actions = html`
    <${Choice} label="Result" name="result" value=${query.result ?? ""} options=${{ "": "Changes and refusals", ok: "Changes", refused: "Refusals" }} />
    <${Choice} label="Period" name="since" value=${since || "all"} options=${periods} />
    ${pause}`;
  return html`
    <${Page} title="Audit" actions=${actions}>
      <${Loaded} result=${result}>${() => html`
        <${Card} flush>
          <${Table} label="changes" rowKey=${(row) => row.key} columns=${columns}
            rows=${rows.filter((row) => !query.result || (row.result === "ok") === (query.result === "ok"))}
            search=${(row) => [row.who, row.type, row.action, row.name, row.changes, row.result, row.from, row.manager].join(" ")} names=${(row) => [row.name]}
            empty=${html`<${Empty} title="Nothing in this period">Choose a longer one. The swarm keeps its last 10,000 changes and 10,000 refusals.<//>`} />
        <//>`}
      <//>
      <${Command} text="pyswarm events --audit${since && ` --since ${since}`}" />
    <//>`;
}
