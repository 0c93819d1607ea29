// The views of the list of nodes and of a single node.

import { Action } from "../components/action.js";
import { HostLoss, LossBadge, useLossPlans } from "../components/host_loss.js";
import { coresOf, memoryOf, nameOf, roleOf, useNodeColumns, useNodes } from "../components/nodes.js";
import { Card, Empty, Facts, Loaded, Page } from "../components/page.js";
import { UsagePlots } from "../components/plot.js";
import { Problems, useProblems } from "../components/problems.js";
import { StandingBadge, useStandings } from "../components/standing.js";
import { compare, Table } from "../components/table.js";
import { Tasks } from "../components/tasks.js";
import { post, useApi } from "../lib/api.js";
import { bytes, command, cores } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html, useState } from "../lib/ui.js";

export function Nodes() {
  const result = useNodes();
  const plans = useLossPlans();
  const { name, state, role, cpu, memory, disk } = useNodeColumns();
  const ifLost = { title: "If it is lost", wide: true, cell: (node) => html`<${LossBadge} plan=${plans.get(node.ID)} />` };
  const columns = [name, state, role, ifLost, cpu, memory, disk];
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

/** Names the services that a drain takes down or leaves with fewer tasks, from the plan for the node's loss. */
function DrainEffects({ result: { data, error } }) {
  if (!data && !error) return html`<p class="muted" role="status">Checking which services would stay down…</p>`;
  const services = data?.[0].Services;
  if (error) {
    return html`<p class="notice warning">The managers cannot tell which services would stay down. A service with data on this node does.</p>`;
  }
  const [down, fewer] = ["down", "fewer-tasks"].map((effect) => services.filter((service) => service.IfDrained === effect).map((service) => service.Name).join(", "));
  return html`
    ${down ? html`<p class="notice error">Down until the node is active again: <strong>${down}</strong></p>` : html`<p>No service stays down.</p>`}
    ${fewer && html`<p class="notice warning">With fewer tasks: <strong>${fewer}</strong></p>`}
    ${services.some((service) => service.Volumes.length) && html`<p>To move the node's volumes too, run the command with --move-data.</p>`}`;
}

function Availability({ node }) {
  const isDrain = node.Spec.Availability === "active";
  const [label, wanted] = isDrain ? ["Drain", "drain"] : ["Activate", "active"];
  // The plan for one node asks all hosts, so it is fetched only while the dialog is open.
  const [isOpen, setOpen] = useState(false);
  const plan = useApi(isOpen && isDrain ? "/pyswarm/host-loss" : null, { query: { node: node.ID } });
  return html`
    <${Action} label=${label} title="${label} ${nameOf(node)}" role="admin" basis=${wanted} danger=${isDrain} done="The availability is now ${wanted}."
      command=${command("pyswarm", "node", "update", "--availability", wanted, node.ID)}
      onOpen=${() => setOpen(true)} onClosed=${() => setOpen(false)} isPending=${isDrain && !plan.data && !plan.error}
      run=${() => post(`/nodes/${node.ID}/availability`, { body: { Availability: wanted } })}>
      ${isDrain ? html`<p>Its tasks stop, and start on other nodes where they can.</p><${DrainEffects} result=${plan} />` : "It takes new tasks again."}
    <//>`;
}

export function NodeDetails({ params: { ref } }) {
  const result = useNodes();
  const standings = useStandings().Nodes;
  const node = result.data?.find((each) => [each.ID, nameOf(each)].includes(ref));
  const plans = useLossPlans();
  const problems = useProblems("node", node ? [node.ID, nameOf(node)] : []);
  return html`
    <${Page} title=${node ? nameOf(node) : ref} parent=${{ title: "Nodes", href: href("/nodes") }}
      badge=${node && html`<${StandingBadge} standing=${standings[node.ID]} fallback=${node.Status.State} />`} actions=${node && html`<${Availability} node=${node} />`}>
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
        <${Tasks} node=${node} />`}
      <//>
    <//>`;
}
