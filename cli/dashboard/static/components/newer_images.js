// Lists the projects whose tags have newer images in their registries.

import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Command } from "./parts.js";
import { Table } from "./table.js";

const distinct = (notice, key) => [...new Set(notice.Images.map((image) => image[key]))].join(", ");

const COLUMNS = [
  { title: "Project", sort: (each) => each.Project, cell: (each) => html`<strong>${each.Project || "–"}</strong>` },
  { title: "Images", cell: (each) => html`<span class="long">${distinct(each, "Tag")}</span>` },
  { title: "Services", wide: true, cell: (each) => distinct(each, "Service") },
  { title: "Known since", sort: (each) => each.Since, cell: (each) => html`<${Ago} time=${each.Since} />` },
  { title: "Rehearsal", cell: (each) => html`<span class="long">${each.Verdict || "–"}</span>` },
  { title: "Next step", cell: (each) => html`<${Command} text=${each.Command} />` },
];

export const NewerImages = ({ rows = [] }) => rows.length > 0 && html`
  <${Card} title="Newer images" flush>
    <${Table} label="newer images" rows=${rows} rowKey=${(each) => each.Project} columns=${COLUMNS} />
  <//>`;
