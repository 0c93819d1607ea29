// The helpers and table columns that the first screen and the views of nodes share.

import { useApi } from "../lib/api.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Meter } from "./parts.js";
import { rankOf, StandingCell, useStandings } from "./standing.js";

export const useNodes = () => useApi("/nodes", { on: ["node"] });
export const useUsage = () => useApi("/pyswarm/usage", { on: ["node"], everyMs: 15000 }).data;
export const nameOf = (node) => node.Description?.Hostname || node.ID;
const managerStateOf = ({ Leader, Locked, Reachability } = {}) => (Leader ? "leader" : Locked ? "locked" : Reachability === "unreachable" && Reachability);
export const roleOf = (node) => [node.Spec.Role, managerStateOf(node.ManagerStatus)].filter(Boolean).join(", ");
export const coresOf = (node) => node.Description?.Resources && node.Description.Resources.NanoCPUs / 1e9;
export const memoryOf = (node) => node.Description?.Resources?.MemoryBytes;

/** Returns the columns of a table of nodes, by their subject. */
export function useNodeColumns() {
  const standings = useStandings().Nodes;
  const usage = useUsage()?.Nodes ?? {};
  const meter = (title, field, capacity) => ({
    title,
    wide: true,
    cell: (node) => html`<${Meter} label=${title} value=${usage[node.ID]?.[field]} max=${capacity(node)} />`,
  });
  const state = (node) => html`
    <${StandingCell} standing=${standings[node.ID]} fallback=${node.Status.State}>
      ${node.Spec.Availability !== "active" && html`<span class="muted">${node.Spec.Availability}</span>`}
    <//>`;
  return {
    name: { title: "Name", sort: nameOf, cell: (node) => html`<a href=${href(`/nodes/${node.ID}`)}>${nameOf(node)}</a>` },
    state: { title: "State", sort: (node) => rankOf(standings[node.ID]), cell: state },
    role: { title: "Role", sort: roleOf, cell: roleOf },
    cpu: meter("CPU", "CPU", coresOf),
    memory: meter("Memory", "MemoryBytes", memoryOf),
    disk: meter("Disk", "DiskUsedBytes", (node) => usage[node.ID]?.DiskSizeBytes),
  };
}
