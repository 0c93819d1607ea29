// Lists the updates whose canaries await promotion.

import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Command } from "./parts.js";
import { Table } from "./table.js";

const COLUMNS = [
  { title: "Service", cell: (notice) => html`<a href=${href(`/services/${notice.Service}`)}><strong>${notice.Service}</strong></a>` },
  { title: "Began", cell: (notice) => html`<${Ago} time=${notice.Since} />` },
  { title: "To go on", cell: (notice) => html`<${Command} text=${notice.Commands[0]} />` },
  { title: "To go back", cell: (notice) => html`<${Command} text=${notice.Commands[1]} />` },
];

export const Canaries = ({ rows = [] }) => rows.length > 0 && html`
  <${Card} title="Canaries that await promotion" flush>
    <${Table} label="canaries" rows=${rows} rowKey=${(notice) => notice.Service} columns=${COLUMNS} />
  <//>`;
