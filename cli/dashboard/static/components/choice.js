import { setQuery } from "../lib/router.js";
import { html } from "../lib/ui.js";

/** Renders a drop-down list that sets the URL's parameter `name`. `options` has the text for each value. */
export const Choice = ({ label, name, value, options }) => html`
  <select aria-label=${label} value=${value} onChange=${(event) => setQuery({ [name]: event.target.value })}>
    ${Object.entries(options).map(([key, text]) => html`<option value=${key}>${text}</option>`)}
    ${!Object.hasOwn(options, value) && html`<option value=${value}>${value}</option>`}
  </select>`;
