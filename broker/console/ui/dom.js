// Describes elements, and updates the document to match. Updating in place keeps focus, selection and scroll position
// across polls.
//
// Only `h` makes elements. Every other child becomes a text node, so no data from the server can turn into markup.

const SVG = 'http://www.w3.org/2000/svg';

/**
 * @typedef {string | number | boolean | undefined | Record<string, string> | ((event: any) => unknown)} Prop
 *
 * Attributes, `on…` handlers, `style` as an object, and `key`: an element whose key changes is replaced.
 * @typedef {Record<string, Prop>} Props
 * @typedef {Markup | string | number | false | null | undefined} Leaf
 * @typedef {Leaf | Children} Child
 * @typedef {Child[]} Children
 */

class Markup {
  /**
   * @param {string} tag
   * @param {Props} props
   * @param {Children} children
   */
  constructor(tag, props, children) {
    this.tag = tag;
    this.props = props;
    this.children = children;
  }
}

/** @type {WeakMap<Node, Markup>} */
const rendered = new WeakMap();

/**
 * @param {string} selector A tag with classes, such as `div.card.wide`.
 * @param {Props} [props]
 * @param {Children} children
 */
export function h(selector, props = {}, ...children) {
  const [tag = 'div', ...classes] = selector.split('.');
  return new Markup(
    tag,
    { ...props, class: [...classes, props.class].filter(Boolean).join(' ') || undefined },
    children,
  );
}

/**
 * @param {Element} parent
 * @param {Child} content
 */
export function render(parent, content) {
  const children = /** @type {Leaf[]} */ (/** @type {unknown[]} */ ([content]).flat(Infinity));
  const nodes = [...parent.childNodes];
  children.forEach((child, index) => {
    const old = nodes[index];
    const node = child instanceof Markup ? element(old, child, parent) : text(old, child);
    if (!old) parent.append(node);
    else if (node !== old) old.replaceWith(node);
  });
  for (const node of nodes.slice(children.length)) node.remove();
}

/**
 * An absent child is an empty text node, so that its siblings keep their places when it appears.
 * @param {Node | undefined} old
 * @param {Exclude<Leaf, Markup>} child
 */
function text(old, child) {
  const data = child === false ? '' : String(child ?? '');
  if (!(old instanceof Text)) return new Text(data);
  if (old.data !== data) old.data = data;
  return old;
}

/**
 * @param {Node | undefined} old
 * @param {Markup} markup
 * @param {Element} parent
 */
function element(old, markup, parent) {
  const before = old && rendered.get(old);
  const isSame = before?.tag === markup.tag && before.props.key === markup.props.key;
  const isSvg = markup.tag === 'svg' || parent instanceof SVGElement;
  const create = () => (isSvg ? document.createElementNS(SVG, markup.tag) : document.createElement(markup.tag));
  const node = isSame
    ? /** @type {HTMLElement | SVGElement} */ (old)
    : /** @type {HTMLElement | SVGElement} */ (create());
  const oldProps = isSame ? before.props : {};
  for (const name of Object.keys({ ...oldProps, ...markup.props })) {
    if (name !== 'key' && markup.props[name] !== oldProps[name]) setProp(node, name, markup.props[name]);
  }
  rendered.set(node, markup);
  render(node, markup.children);
  return node;
}

/**
 * @param {HTMLElement | SVGElement} node
 * @param {string} name
 * @param {Prop} value
 */
function setProp(node, name, value) {
  if (name.startsWith('on')) {
    Reflect.set(node, name, value ?? null);
  } else if (typeof value === 'object') {
    // The content security policy forbids the style attribute, but not its object model.
    for (const [property, setting] of Object.entries(value)) node.style.setProperty(property, setting);
  } else if (value === undefined || value === false) {
    node.removeAttribute(name);
  } else {
    node.setAttribute(name, value === true ? '' : String(value));
  }
  // A search box changes the URL while the user types, so its text can be newer than its value.
  if (
    name === 'value' &&
    node instanceof HTMLInputElement &&
    (node.type !== 'search' || node !== document.activeElement)
  )
    node.value = node.defaultValue;
}

/**
 * The text fields of a form, by name.
 * @param {HTMLFormElement} form
 * @returns {(name: string) => string}
 */
export function valuesOf(form) {
  const data = new FormData(form);
  return (name) => {
    const value = data.get(name);
    return typeof value === 'string' ? value : '';
  };
}

/**
 * A handler for `submit` that keeps the browser from navigating.
 * @param {(value: (name: string) => string, event: SubmitEvent) => unknown} handle
 */
export function submitting(handle) {
  return (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    handle(valuesOf(/** @type {HTMLFormElement} */ (event.currentTarget)), event);
  };
}
