// The view of the timeline, which has one line for each thing that has happened.

import { Choice } from "../components/choice.js";
import { Card, Empty, Loaded, Page } from "../components/page.js";
import { Badge, Command } from "../components/parts.js";
import { Table } from "../components/table.js";
import { useApi } from "../lib/api.js";
import { command, moment } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html, useStylesheet } from "../lib/ui.js";

/** How often the timeline is polled, as no event announces a new line. */
const INTERVAL_MS = 5000;
const PERIODS = { "1h": "Last hour", "24h": "Last day", "7d": "Last week", "30d": "Last 30 days" };
const TONES = { crash: "error", "failed-update": "error", "host-loss": "error", "failed-backup": "error", interruption: "warning", "left-data": "warning", "failed-requests": "warning", "memory-kill": "warning", problem: "warning" };

const Time = ({ time }) => html`<time class="muted" datetime=${time}>${moment(time)}</time>`;

/** Renders a line's subject, its kind and its text in one cell, so that the text is readable on a phone too. */
const Story = ({ line: { Name, Kind, Text, User, Until, IsOngoing, TaskID }, since }) => html`
  <div class="toolbar">
    ${Name ? html`<a class="long" title="Only the lines about ${Name}" href=${href("/timeline", { since, q: Name })}><strong>${Name}</strong></a>` : html`<strong>swarm</strong>`}
    <${Badge} tone=${TONES[Kind]}>${Kind.replace("-", " ")}<//>
    ${User && html`<span class="muted long">by ${User}</span>`}
    ${IsOngoing ? html`<span class="muted">ongoing</span>` : Until && html`<span class="muted">until <${Time} time=${Until} /></span>`}
    ${TaskID && html`<a href=${href("/logs", { task: TaskID })}>Log of the first crash</a>`}
  </div>
  <span class="event-details">${Text}</span>`;

export function Timeline({ query }) {
  useStylesheet("views/events.css");
  const since = query.since || "24h";
  const result = useApi("/pyswarm/timeline", { query: { since }, everyMs: INTERVAL_MS });
  const columns = [
    { title: "Time", sort: (line) => Date.parse(line.Time), cell: (line) => html`<${Time} time=${line.Time} />` },
    { title: "What happened", cell: (line) => html`<${Story} line=${line} since=${query.since} />` },
  ];
  return html`
    <${Page} title="Timeline" actions=${html`<${Choice} label="Period" name="since" value=${since} options=${PERIODS} />`}>
      <${Loaded} result=${result} what="The timeline">${(lines) => html`
        <${Card} flush>
          <${Table} label="Timeline" rows=${lines.map((line, key) => ({ ...line, key })).reverse()} rowKey=${(line) => line.key} columns=${columns}
            search=${(line) => [line.Name, line.Stack, ...line.Nodes, line.Kind.replace("-", " "), line.User, line.Text].join(" ")}
            names=${(line) => [line.Name, line.Stack, ...line.Nodes]}
            empty=${html`<${Empty} title="Nothing has happened in this period">Deployments, crashes, lost hosts and problems appear here.<//>`} />
        <//>`}
      <//>
      <${Command} text=${command("pyswarm", "timeline", "--since", since)} />
    <//>`;
}
