// The tasks of a service or a node.

import { useApi } from "../lib/api.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Card, Empty, Loaded } from "./page.js";
import { Ago, Badge } from "./parts.js";
import { compare, Table } from "./table.js";

const TONES = { running: "ok", failed: "error", rejected: "error", orphaned: "warning", complete: "neutral", shutdown: "neutral", remove: "neutral" };
const isWanted = (task) => task.DesiredState === "running";
const wantedFirst = (a, b) => isWanted(b) - isWanted(a) || compare(a.Pyswarm.Name, b.Pyswarm.Name) || new Date(b.CreatedAt) - new Date(a.CreatedAt);

/** `filter` is `service` or `node`, and `id` says which. */
export function Tasks({ filter, id }) {
  const result = useApi("/tasks", { query: { filters: JSON.stringify({ [filter]: { [id]: true } }) }, on: ["task", "service"] });
  const hostnames = new Map(useApi("/nodes").data?.map((node) => [node.ID, node.Description?.Hostname]));
  const hostname = (task) => hostnames.get(task.NodeID) ?? task.NodeID ?? "";
  const columns = [
    { title: "Name", sort: (task) => task.Pyswarm.Name, cell: (task) => html`<a href=${href(`/services/${task.ServiceID}`)}>${task.Pyswarm.Name}</a>` },
    { title: "Node", sort: hostname, cell: (task) => task.NodeID && html`<a href=${href(`/nodes/${task.NodeID}`)}>${hostname(task)}</a>` },
    { title: "State", sort: (task) => task.Status.State, cell: ({ Status }) => html`<${Badge} tone=${TONES[Status.State] ?? "busy"}>${Status.State}<//>` },
    { title: "Since", wide: true, cell: (task) => html`<${Ago} time=${task.Status.Timestamp} />` },
    { title: "Error", cell: (task) => task.Status.Err },
    {
      title: "Open",
      cell: (task) => html`
        <a href=${href("/logs", { task: task.ID })}>Logs</a>${" "}
        ${task.Status.State === "running" && html`<a href=${href("/shell", { task: task.ID })}>Shell</a>`}`,
    },
  ];
  return html`
    <${Card} title="Tasks" flush>
      <${Loaded} result=${result}>${(tasks) => html`
        <${Table} label="Tasks" rows=${[...tasks].sort(wantedFirst)} rowKey=${(task) => task.ID} columns=${columns} empty=${html`<${Empty} title="No tasks" />`} />`}
      <//>
    <//>`;
}
