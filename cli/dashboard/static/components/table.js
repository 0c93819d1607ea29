import { count } from "../lib/format.js";
import { route, setQuery } from "../lib/router.js";
import { html, useEffect, useState } from "../lib/ui.js";

const PAGE_ROWS = 50;
const collator = new Intl.Collator("en", { numeric: true });

export const compare = (a, b) => (typeof a === "string" && typeof b === "string" ? collator.compare(a, b) : (a ?? -1) - (b ?? -1));

/**
 * Renders a sortable table that shows one page of `rows` at a time. A column has a `title`, `cell(row)`, and optionally
 * `sort(row)`, `numeric`, and `wide`, which hides the column in a narrow window. `search(row)` returns the text to
 * which the filter is applied, and the filter is the URL's `q`. `onShown` gets the keys of the page's rows.
 */
export function Table({ label, rows, rowKey, columns, search, empty, onShown }) {
  const filter = (search && route.use().query.q) || "";
  const [order, setOrder] = useState(null);
  const [wantedPage, setPage] = useState(0);

  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const found = rows.filter((row) => words.every((word) => search(row).toLowerCase().includes(word)));
  const sort = columns.find((column) => column.title === order?.title)?.sort;
  if (sort) found.sort((a, b) => order.sign * compare(sort(a), sort(b)));
  const lastPage = Math.max(Math.ceil(found.length / PAGE_ROWS) - 1, 0);
  const page = Math.min(wantedPage, lastPage);
  const shown = found.slice(page * PAGE_ROWS, (page + 1) * PAGE_ROWS);
  const keys = shown.map(rowKey);
  useEffect(() => void onShown?.(keys), [keys.join()]);
  if (!rows.length) return empty;

  const classOf = (column) => `${column.numeric ? "numeric" : ""} ${column.wide ? "wide" : ""}`;
  const heading = (column) => {
    const sign = order?.title === column.title ? order.sign : 0;
    const toggle = () => setOrder({ title: column.title, sign: -sign || (column.numeric ? -1 : 1) });
    return html`
      <th scope="col" class=${classOf(column)} aria-sort=${sign ? (sign > 0 ? "ascending" : "descending") : undefined}>
        ${column.sort ? html`<button type="button" onClick=${toggle}>${column.title}</button>` : column.title}
      </th>`;
  };
  const onInput = (event) => {
    setPage(0);
    setQuery({ q: event.target.value });
  };
  return html`
    ${search && html`
      <div class="table-bar">
        <input type="search" placeholder="Filter (press /)" aria-label="Filter ${label}" value=${filter} onInput=${onInput} />
        <span class="muted" role="status">${filter && `${count(found.length)} of ${count(rows.length)}`}</span>
      </div>`}
    <div class="table-scroll">
      <table aria-label=${label}>
        <thead><tr>${columns.map(heading)}</tr></thead>
        <tbody>
          ${shown.map((row, index) => html`
            <tr key=${keys[index]}>${columns.map((column) => html`<td class=${classOf(column)}>${column.cell(row)}</td>`)}</tr>`)}
        </tbody>
      </table>
    </div>
    ${!found.length && html`<p class="loading">Nothing matches this filter.</p>`}
    ${lastPage > 0 && html`
      <div class="table-bar pages">
        <span class="muted">${count(page * PAGE_ROWS + 1)}–${count(page * PAGE_ROWS + shown.length)} of ${count(found.length)}</span>
        <button type="button" disabled=${page === 0} onClick=${() => setPage(page - 1)}>Previous</button>
        <button type="button" disabled=${page === lastPage} onClick=${() => setPage(page + 1)}>Next</button>
      </div>`}`;
}
