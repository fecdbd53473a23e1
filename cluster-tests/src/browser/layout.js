// Measures the page, and returns what does not fit. `accessibility.rs` runs this as the body of a function.

const found = [];
const note = (what, element) => found.push(`${what}: ${element.outerHTML.slice(0, 200)}`);

/** Elements for screen readers are clipped to one pixel on purpose. */
const isShown = (element) => element.checkVisibility() && !ancestors(element).some(isClipped);
const isClipped = (element) => getComputedStyle(element).clipPath !== 'none';
const ancestors = (element) => (element ? [element, ...ancestors(element.parentElement)] : []);

/** A drawing may stick out of its element on purpose, but no text and no control. */
function hasTextOutside(element) {
  const { right } = element.getBoundingClientRect();
  const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
  const range = document.createRange();
  while (texts.nextNode()) {
    range.selectNode(texts.currentNode);
    if (isShown(texts.currentNode.parentElement) && range.getBoundingClientRect().right > right + 1) return true;
  }
  return [...element.querySelectorAll('button, input, select')].some(
    (it) => it.getBoundingClientRect().right > right + 1,
  );
}

/** How many lines the text of an element takes. */
function lines(element) {
  const range = document.createRange();
  range.selectNodeContents(element);
  const middles = [...range.getClientRects()].map(({ top, bottom }) => (top + bottom) / 2);
  const height = parseFloat(getComputedStyle(element).fontSize);
  return middles.filter((middle, at) => middles.slice(0, at).every((other) => Math.abs(other - middle) > height))
    .length;
}

/** A short word, name or address of the element's own text that takes two lines. */
function brokenWord(element) {
  const isName = element.closest('bdi, code');
  const range = document.createRange();
  for (const text of [...element.childNodes].filter((it) => it.nodeType === Node.TEXT_NODE)) {
    for (const { 0: word, index } of text.data.matchAll(isName ? /[^\s/]+/g : /[\w.:]+/g)) {
      range.setStart(text, index);
      range.setEnd(text, index + word.length);
      const tops = new Set([...range.getClientRects()].filter((it) => it.width > 0).map((it) => Math.round(it.top)));
      if (/^[!-~]{2,20}$/.test(word) && tops.size > 1) return word;
    }
  }
  return null;
}

function measure() {
  const page = document.documentElement;
  if (page.scrollWidth > page.clientWidth) found.push(`the page is ${page.scrollWidth} pixels wide`);

  for (const element of [...document.querySelectorAll('body :not(svg *, option)')].filter(isShown)) {
    const { overflowX, textOverflow } = getComputedStyle(element);
    const isField = element.matches('input, select, textarea');
    const isTooWide = element.clientWidth > 0 && element.scrollWidth > element.clientWidth + 1 && !isField;
    if (isTooWide && overflowX === 'visible' && hasTextOutside(element)) note('its text sticks out', element);
    // A block of code may scroll.
    if (isTooWide && overflowX !== 'visible' && textOverflow !== 'ellipsis' && !element.matches('pre'))
      note('cut without a sign', element);
    const isTooHigh = element.scrollHeight > element.clientHeight + 1 && !isField;
    if (isTooHigh && overflowX !== 'visible' && !element.matches('dialog, nav, pre')) note('cut below', element);
    if (element.matches('button, .button, .badge') && lines(element) > 1) note('breaks in two', element);
    const word = !element.closest('pre') && brokenWord(element);
    if (word) note(`"${word}" breaks in the middle`, element);
    const lettersOnLine = element.matches('code:not(pre *)') && element.textContent.length / lines(element);
    if (lettersOnLine && lines(element) > 2 && lettersOnLine < 12) note('runs down the page', element);
  }
}

// The page's own font, and a wide one that many Linux machines have in its place.
for (const font of ['DejaVu Sans', '']) {
  document.body.style.fontFamily = font;
  measure();
}
return [...new Set(found)];
