// Adapts the OpenAPI document for reading, and renders it. The document itself keeps the references and nullable types
// that client generators need.
import "./rapidoc.js";

/**
 * Returns a copy of an object that begins with the given keys.
 * @param {Record<string, any>} object
 * @param {string[]} keys
 */
function reorder(object, keys) {
  return { ...Object.fromEntries(keys.filter((key) => key in object).map((key) => [key, null])), ...object };
}

/**
 * Returns a schema that shows each field's actual type and lists the important fields first.
 * @param {Record<string, any>} schema
 * @param {Record<string, any>} named The document's named schemas.
 * @param {boolean} hidesNull
 * @returns {Record<string, any>}
 */
function simplify(schema, named, hidesNull = false) {
  const { $ref, anyOf, ...result } = schema;
  if ($ref) return simplify({ ...named[$ref.split("/").pop()], ...result }, named, hidesNull);
  if (anyOf) {
    const variants = anyOf.map((variant) => simplify(variant, named));
    const values = variants.filter(({ type }) => type !== "null");
    if (values.length > 1) return { ...result, oneOf: variants };
    const type = variants.flatMap((variant) => variant.type ?? "object");
    return simplify({ ...values[0], ...result, type }, named, hidesNull);
  }
  // In an optional field, null is the same as omitting the field unless a description says otherwise.
  if (Array.isArray(result.type) && hidesNull && !result.description?.includes("`null`")) {
    const types = result.type.filter((type) => type !== "null");
    result.type = types.length === 1 ? types[0] : types;
  }
  if (/^u?int/.test(result.format)) delete result.format;
  if (result.minimum === 0) delete result.minimum;
  if (typeof result.additionalProperties === "boolean") delete result.additionalProperties;
  // The renderer would append the description of an array's items to that of the array.
  if (result.items && result.description) result.items = { ...simplify(result.items, named), description: "" };
  if (result.properties) {
    const required = result.required ?? [];
    result.properties = reorder(result.properties, [...(result["x-field-order"] ?? []), ...required]);
    for (const [name, original] of Object.entries(result.properties)) {
      const canOmitNull = !required.includes(name) && !result.description?.includes("`null`");
      const { "x-enum-descriptions": meanings = [], ...field } = simplify(original, named, canOmitNull);
      const values = meanings.map((meaning, index) => `\`${field.enum[index]}\`: ${meaning}`);
      const [summary, ...details] = (field.description ?? "").split("\n\n");
      result.properties[name] = { ...field, description: [summary, ...values, ...details].join("\n\n") };
    }
  }
  return result;
}

/**
 * Gives an error response an example with its first code, instead of the renderer's placeholders.
 * @param {string} status
 * @param {Record<string, any>} response
 */
function withErrorExample(status, response) {
  const [, code, title] = /^`(\w+)`: (.*?)\.(?: `|$)/.exec(response.description) ?? [];
  const problem = response.content?.["application/problem+json"];
  if (!problem || !code) return response;
  const type = `urn:curfew:problem:${code}`;
  const value = { type, title, status: Number(status), detail: "...", code, request_id: "..." };
  return { ...response, content: { "application/problem+json": { ...problem, examples: { [code]: { value } } } } };
}

/**
 * Shows each example response, which the renderer would hide behind a tab, in its operation's slot.
 * @param {Element & { resolvedSpec: Record<string, any> }} renderer
 */
function showExampleResponses(renderer) {
  for (const { elementId, responses } of renderer.resolvedSpec.tags.flatMap((tag) => tag.paths)) {
    for (const [status, { content }] of Object.entries(responses)) {
      const example = content?.["application/json"]?.example;
      if (!example) continue;
      const figure = renderer.appendChild(document.createElement("figure"));
      figure.className = "example-response";
      figure.slot = elementId;
      figure.appendChild(document.createElement("figcaption")).textContent = `Example response: ${status}`;
      const code = figure.appendChild(document.createElement("pre"));
      code.textContent = JSON.stringify(example, null, 2);
      code.tabIndex = 0;
    }
  }
}

/**
 * Shows each operation's sample in the reader's language, or else in curl. The renderer reuses its tabs for the next
 * operation without selecting one again, which can leave all samples hidden.
 * @param {Element} renderer
 */
function keepSampleVisible(renderer) {
  const selector = ".code-samples-container .tab-btn";
  let language = "";
  let isRestoring = false;
  renderer.addEventListener("click", (event) => {
    const [target] = event.composedPath();
    if (!isRestoring && target instanceof Element && target.matches(selector)) language = target.textContent;
  });
  new MutationObserver(() => {
    const tabs = [...renderer.shadowRoot.querySelectorAll(selector)];
    const tab = tabs.find(({ textContent }) => textContent === language) ?? tabs[0];
    isRestoring = true;
    if (tab instanceof HTMLElement) tab.click();
    isRestoring = false;
  }).observe(renderer.shadowRoot, { childList: true, subtree: true });
}

/**
 * Applies the filter while the reader types. The renderer would wait for the Enter key.
 * @param {Element} renderer
 */
function filterWhileTyping(renderer) {
  renderer.addEventListener("input", (event) => {
    const [target] = event.composedPath();
    if (target instanceof Element && target.id === "nav-bar-search") target.dispatchEvent(new Event("change"));
  });
}

async function loadDocument() {
  const base = new URL("..", import.meta.url).href.slice(0, -1);
  const response = await fetch(`${base}/openapi.json`, { cache: "no-cache" });
  if (!response.ok) throw new Error(`the node returned ${response.status}`);
  const text = await response.text();
  // Behind a proxy, only the browser knows the scheme, host, and path of the listener that serves this page.
  const listener = JSON.parse(text).servers[0].url;
  const api = JSON.parse(text.replace(/https?:\/\/[\w.:[\]-]+/g, (url) => (url === listener ? base : url)));
  const named = api.components.schemas;
  api.components.schemas = Object.fromEntries(Object.keys(named).map((name) => [name, simplify(named[name], named)]));
  api.paths = reorder(api.paths, api.tags.flatMap((tag) => tag["x-path-order"]));
  for (const { responses } of Object.values(api.paths).flatMap(Object.values)) {
    for (const [status, response] of Object.entries(responses)) {
      const shared = api.components.responses[response.$ref?.split("/").pop()];
      responses[status] = withErrorExample(status, shared ?? response);
      // The renderer's example tab ignores a single `example`.
      const json = response.content?.["application/json"];
      if (json?.example) json.examples = { success: { value: json.example } };
    }
  }
  return api;
}

try {
  const renderer = document.querySelector("rapi-doc");
  renderer.addEventListener("spec-loaded", () => showExampleResponses(renderer), { once: true });
  keepSampleVisible(renderer);
  filterWhileTyping(renderer);
  await renderer.loadSpec(await loadDocument());
} catch (error) {
  document.body.textContent = `The API reference could not be loaded: ${error.message}. Reload the page to try again.`;
}
