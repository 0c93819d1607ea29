// The views of the list of nodes and of a single node.

import { Action } from "../components/action.js";
import { HostLoss, LossBadge, useLossPlans } from "../components/host_loss.js";
import { Card, Empty, Facts, Loaded, Page } from "../components/page.js";
import { Badge, Meter } from "../components/parts.js";
import { UsagePlots } from "../components/plot.js";
import { Problems, useProblems } from "../components/problems.js";
import { compare, Table } from "../components/table.js";
import { Tasks } from "../components/tasks.js";
import { post, status, useApi } from "../lib/api.js";
import { bytes, command, cores } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";

const nameOf = (node) => node.Description?.Hostname || node.ID;
const managerStateOf = ({ Leader, Locked, Reachability } = {}) => (Leader ? "leader" : Locked ? "locked" : Reachability === "unreachable" && Reachability);
const roleOf = (node) => [node.Spec.Role, managerStateOf(node.ManagerStatus)].filter(Boolean).join(", ");
const coresOf = (node) => node.Description?.Resources && node.Description.Resources.NanoCPUs / 1e9;
const memoryOf = (node) => node.Description?.Resources?.MemoryBytes;

function NodeState({ node: { Status: { State, Message } } }) {
  // Only a leader notices that a node is down.
  if (status.use().data?.Stale) return html`<${Badge} tone="neutral">unknown, was ${State}<//>`;
  // A node stays ready for a while without its engine, and has the error as its message.
  const [tone, text] = State !== "ready" ? ["error", State] : Message ? ["warning", "ready, with a problem"] : ["ok", State];
  return html`<${Badge} tone=${tone}>${text}<//>`;
}

export function Nodes() {
  const result = useApi("/nodes", { on: ["node"] });
  const usage = useApi("/pyswarm/usage", { everyMs: 15000 }).data?.Nodes ?? {};
  const plans = useLossPlans();
  const meter = (title, field, capacity) => ({
    title,
    wide: true,
    cell: (node) => html`<${Meter} label=${title} value=${usage[node.ID]?.[field]} max=${capacity(node)} />`,
  });
  const columns = [
    { title: "Name", sort: nameOf, cell: (node) => html`<a href=${href(`/nodes/${node.ID}`)}>${nameOf(node)}</a>` },
    { title: "State", sort: (node) => node.Status.State, cell: (node) => html`<${NodeState} node=${node} />` },
    { title: "Availability", sort: (node) => node.Spec.Availability, cell: (node) => node.Spec.Availability },
    { title: "Role", sort: roleOf, cell: roleOf },
    { title: "If it is lost", wide: true, cell: (node) => html`<${LossBadge} plan=${plans.get(node.ID)} />` },
    meter("CPU", "CPU", coresOf),
    meter("Memory", "MemoryBytes", memoryOf),
    meter("Disk", "DiskUsedBytes", (node) => usage[node.ID]?.DiskSizeBytes),
  ];
  const search = (node) => [nameOf(node), roleOf(node), node.Status.State, node.Spec.Availability].join(" ");
  return html`
    <${Page} title="Nodes">
      <${Loaded} result=${result}>${(nodes) => html`
        <${Card} flush>
          <${Table} label="Nodes" rows=${[...nodes].sort((a, b) => compare(nameOf(a), nameOf(b)))} rowKey=${(node) => node.ID} columns=${columns} search=${search} />
        <//>`}
      <//>
    <//>`;
}

function Availability({ node }) {
  const [label, wanted, effect] = node.Spec.Availability === "active"
    ? ["Drain", "drain", "Its tasks stop, and start on other nodes where they can. One with data in a volume of this node stays down until the node is active again. To move the data too, run the command with --move-data."]
    : ["Activate", "active", "It takes new tasks again."];
  return html`
    <${Action} label=${label} title="${label} ${nameOf(node)}" role="admin" basis=${wanted} danger=${wanted === "drain"} done="The availability is now ${wanted}."
      command=${command("pyswarm", "node", "update", "--availability", wanted, node.ID)}
      run=${() => post(`/nodes/${node.ID}/availability`, { body: { Availability: wanted } })}>${effect}<//>`;
}

export function NodeDetails({ params: { ref } }) {
  const result = useApi("/nodes", { on: ["node"] });
  const node = result.data?.find((each) => [each.ID, nameOf(each)].includes(ref));
  const plans = useLossPlans();
  const problems = useProblems("node", node ? [node.ID, nameOf(node)] : []);
  return html`
    <${Page} title=${node ? nameOf(node) : ref} parent=${{ title: "Nodes", href: href("/nodes") }} badge=${node && html`<${NodeState} node=${node} />`}
      actions=${node && html`<${Availability} node=${node} />`}>
      <${Loaded} result=${result}>${() => !node ? html`<${Card}><${Empty} title="No such node" /><//>` : html`
        <${Problems} problems=${problems} />
        <${Card}>
          <${Facts} items=${[
            ["Role", roleOf(node)],
            ["Availability", node.Spec.Availability],
            ["Address", node.Status.Addr],
            ["CPU", cores(coresOf(node))],
            ["Memory", bytes(memoryOf(node))],
            ["Engine", node.Description?.Engine?.EngineVersion],
          ]} />
        <//>
        <${HostLoss} plan=${plans.get(node.ID)} />
        <${UsagePlots} of=${{ node: node.ID }} />
        <${Tasks} filter="node" id=${node.ID} />`}
      <//>
    <//>`;
}
