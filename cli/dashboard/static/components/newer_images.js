// Lists the projects whose tags have newer images in their registries, and the tags whose checks keep failing.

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

const FAILING_COLUMNS = [
  { title: "Services", cell: (notice) => html`<strong>${notice.Services.join(", ")}</strong>` },
  { title: "Cause", cell: (notice) => html`<span class="long">${notice.Reason}</span>` },
  { title: "Remedy", cell: (notice) => html`<span class="long">${notice.Remedy}</span>` },
  { title: "Next step", cell: (notice) => html`<${Command} text=${notice.Commands[0]} />` },
];

export const FailingChecks = ({ rows = [] }) => rows.length > 0 && html`
  <${Card} title="Image checks that keep failing" flush>
    <${Table} label="failing image checks" rows=${rows} rowKey=${(notice) => notice.ID} columns=${FAILING_COLUMNS} />
  <//>`;
