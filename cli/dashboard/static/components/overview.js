// The first screen's lists of hosts and stacks, each with its state, the worst first.

import { status } from "../lib/api.js";
import { count } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { nameOf, useNodeColumns, useNodes } from "./nodes.js";
import { Card, Empty, Loaded } from "./page.js";
import { stackHref, TaskCount } from "./services.js";
import { rankOf, StandingCell, useStandings } from "./standing.js";
import { compare, Table } from "./table.js";

const PAGE_ROWS = 8;

function Hosts() {
  const { name, state, role, memory } = useNodeColumns();
  const inOrder = (nodes) => nodes.toSorted((a, b) => state.sort(a) - state.sort(b) || compare(nameOf(a), nameOf(b)));
  return html`
    <${Card} title="Hosts" flush>
      <${Loaded} result=${useNodes()}>${(nodes) => html`
        <${Table} label="Hosts" rows=${inOrder(nodes)} rowKey=${(node) => node.ID} columns=${[name, state, role, memory]} pageRows=${PAGE_ROWS} />`}
      <//>
    <//>`;
}

const STACK_COLUMNS = [
  { title: "Name", sort: (stack) => stack.name, cell: ({ name }) => html`<a href=${stackHref(name)}>${name}</a>` },
  { title: "State", sort: (stack) => rankOf(stack.Standing), cell: (stack) => html`<${StandingCell} standing=${stack.Standing} />` },
  { title: "Services", numeric: true, wide: true, cell: (stack) => count(stack.Services) },
  { title: "Tasks", cell: (stack) => html`<${TaskCount} tasks=${stack.Tasks} />` },
];

function NoStacks() {
  const { Summary } = status.use().data;
  if (Summary.Services.Total) return html`<${Empty} title="No stacks">None of the <a href=${href("/services")}>services</a> belongs to a stack.<//>`;
  return html`<${Empty} title="No services yet" command="pyswarm compose up">Deploy a Compose file from its directory.<//>`;
}

function Stacks() {
  const rows = Object.entries(useStandings().Stacks).map(([name, stack]) => ({ name, ...stack }));
  rows.sort((a, b) => rankOf(a.Standing) - rankOf(b.Standing) || compare(a.name, b.name));
  return html`
    <${Card} title="Stacks" flush>
      <${Table} label="Stacks" rows=${rows} rowKey=${(stack) => stack.name} columns=${STACK_COLUMNS} pageRows=${PAGE_ROWS} empty=${html`<${NoStacks} />`} />
    <//>`;
}

export const Overview = () => html`<div class="overview"><${Hosts} /><${Stacks} /></div>`;
