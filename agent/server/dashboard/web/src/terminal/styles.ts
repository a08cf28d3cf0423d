// xterm writes style elements and style attributes, which the content security policy blocks. The policy does allow
// styles that a script sets through the CSS object model, so this module redirects both kinds of writes there.

/** Stands in for a style element. Its text applies as a constructed style sheet while it is in the document. */
class SheetElement extends HTMLElement {
  private sheet = new CSSStyleSheet();

  set textContent(text: string) {
    this.sheet.replaceSync(text);
  }

  connectedCallback() {
    document.adoptedStyleSheets = [...document.adoptedStyleSheets, this.sheet];
  }

  disconnectedCallback() {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((sheet) => sheet !== this.sheet);
  }
}
customElements.define("style-sheet", SheetElement);

// xterm's option documentOverride does not cover the style element of its scroll bar.
const createElement = document.createElement.bind(document);
document.createElement = (name: string, options?: ElementCreationOptions) =>
  createElement(name === "style" ? "style-sheet" : name, options);

// A cell with a 24-bit color is a span with a style attribute.
HTMLSpanElement.prototype.setAttribute = function (name, value) {
  if (name === "style") this.style.cssText = value;
  else Element.prototype.setAttribute.call(this, name, value);
};
