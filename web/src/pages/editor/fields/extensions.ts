/** The CodeMirror extensions of a form field: highlighting, the error marker, completion, keys and the drop cursor. */

import {
  acceptCompletion,
  autocompletion,
  closeCompletion,
  currentCompletions,
  type Completion,
  type CompletionContext,
  moveCompletionSelection,
  pickedCompletion,
  selectedCompletion,
  startCompletion,
} from "@codemirror/autocomplete"
import { history, historyKeymap, insertNewline, standardKeymap } from "@codemirror/commands"
import { EditorState, type Extension, Facet, type Range, StateEffect, StateField } from "@codemirror/state"
import { Decoration, type DecorationSet, dropCursor, EditorView, keymap } from "@codemirror/view"
import { StyleModule } from "style-mod"
import { type CompletionScope, completionsFor, tokenize } from "./completion"
import { expressionAt, expressionsIn, type Syntax } from "./paths"

// In a document, CodeMirror puts its styles in a <style> element, which the Content Security Policy forbids. For a
// root without a head, it uses a constructed style sheet, which is allowed. So give it such a root, and forward the
// sheet to the document.
const mount = StyleModule.mount
const headless = {
  ownerDocument: document,
  get adoptedStyleSheets() {
    return document.adoptedStyleSheets
  },
  set adoptedStyleSheets(sheets) {
    document.adoptedStyleSheets = sheets
  },
}
StyleModule.mount = (root, modules) => mount(root === document ? (headless as ShadowRoot) : root, modules)

export interface FieldLanguage {
  syntax: Syntax
  level: number
  /** Whether the field is usually one line, so that only Shift+Enter inserts a line break. */
  isLine: boolean
}

export const language = Facet.define<FieldLanguage, FieldLanguage>({ combine: ([first]) => first })

/** Longer texts are not highlighted. */
const HIGHLIGHT_CHARS_MAX = 50_000
const KEYWORDS = new Set(["true", "false", "null", "and", "or", "not", "in"])
const decorate = (name: string, from: number, to: number) => Decoration.mark({ class: name }).range(from, to)

const highlighting = EditorView.decorations.compute(["doc", language], (state) => {
  if (state.doc.length > HIGHLIGHT_CHARS_MAX) return Decoration.none
  const { syntax, level } = state.facet(language)
  const text = state.doc.toString()
  const found: Range<Decoration>[] = []
  for (const { from, to, isClosed } of expressionsIn(text, syntax)) {
    if (syntax !== "expression") found.push(decorate("is-template", from - 2, isClosed ? to + 2 : to))
    const tokens = tokenize(text.slice(from, to).replaceAll('\\"', syntax === "json" ? " '" : '\\"'), level)
    for (const [place, token] of tokens.entries()) {
      const isCall = tokens[place + 1]?.text === "("
      const kind = token.kind !== "name" ? token.kind : KEYWORDS.has(token.text) ? "word" : isCall && "call"
      if (kind && kind !== "sign")
        found.push(decorate(`is-${kind}`, from + token.from, from + token.from + token.text.length))
    }
  }
  return Decoration.set(found, true)
})

export const setErrorRange = StateEffect.define<[from: number, to: number] | undefined>()

const errorHighlight = StateField.define<DecorationSet>({
  create: () => Decoration.none,
  update(marks, { effects, docChanged, newDoc }) {
    const effect = effects.find((one) => one.is(setErrorRange))
    if (!effect) return docChanged ? Decoration.none : marks
    const place = effect.value
    return place && place[1] <= newDoc.length
      ? Decoration.set(decorate("is-fault", place[0], place[1]))
      : Decoration.none
  },
  provide: (field) => EditorView.decorations.from(field),
})

/** Whether the last change inserted a whole text, as a paste does. Completions do not open automatically then. */
const wasBulkInsert = StateField.define({
  create: () => false,
  update(was, change) {
    if (!change.docChanged) return was
    let length = 0
    change.changes.iterChanges((_from, _to, from, to) => (length += to - from))
    return length > 2 && !change.isUserEvent("input.type.compose")
  },
})

interface FieldCompletion extends Completion {
  /** Whether the completion is already typed in full. */
  isTyped: boolean
}

function completionSource({ state, pos, explicit }: CompletionContext, scope: CompletionScope) {
  const { syntax } = state.facet(language)
  const text = state.doc.toString()
  const span = expressionAt(text, syntax, pos)
  if (!span || (!explicit && state.field(wasBulkInsert))) return null
  const typed = text.slice(span.from, pos)
  const isExplicit = explicit || (syntax !== "expression" && !typed.trim())
  const items = completionsFor(typed, scope, { isExplicit, quote: syntax === "json" ? "'" : '"' })
  const options = items.map(({ label, detail, info, kind, insert, from }): FieldCompletion => {
    const apply = (view: EditorView, completion: Completion, _from: number, to: number) => {
      const rest = insert.endsWith("]")
        ? /^(?:[\w$]*["']?\])?/
        : insert.endsWith("(")
          ? /^[\w$]*\(?/
          : /^[\w$]*/
      const start = span.from + from
      view.dispatch({
        changes: { from: start, to: to + rest.exec(view.state.sliceDoc(to, to + 200))![0].length, insert },
        selection: { anchor: start + insert.length },
        userEvent: "input.complete",
        annotations: pickedCompletion.of(completion),
      })
    }
    return { label, detail, info, type: kind, apply, isTyped: typed.slice(from) === insert }
  })
  if (options.every(({ isTyped }) => isTyped)) return null
  return { from: span.from + Math.max(...items.map(({ from }) => from)), options, filter: false }
}

/** Accept the selected completion. If there is none, Enter has its usual effect. */
function onEnter(view: EditorView): boolean {
  const chosen = selectedCompletion(view.state) as FieldCompletion | null
  if (chosen && !chosen.isTyped && acceptCompletion(view)) return true
  closeCompletion(view)
  return view.state.facet(language).isLine || insertNewline(view)
}

/**
 * Close the completion list, and consume Escape only if the list was visible.
 *
 * A completion lookup is pending after every keystroke, and Escape must still leave the field at that time.
 */
function onEscape(view: EditorView): boolean {
  const isListVisible = currentCompletions(view.state).length > 0
  closeCompletion(view)
  return isListVisible
}

/** Handles typing over a selection. Chromium would add an inline style, which violates the Content Security Policy. */
const replaceSelectionHandler = EditorView.domEventHandlers({
  beforeinput(event, view) {
    const range = getSelection()?.rangeCount ? getSelection()!.getRangeAt(0) : undefined
    if (event.inputType !== "insertText" || !event.data || !range || range.collapsed) return false
    const from = view.posAtDOM(range.startContainer, range.startOffset)
    const to = view.posAtDOM(range.endContainer, range.endOffset)
    const insert = view.state.toText(event.data)
    const selection = { anchor: from + insert.length }
    view.dispatch({ changes: { from, to, insert }, selection, userEvent: "input.type", scrollIntoView: true })
    return true
  },
})

/** Return the extensions of a field. Brackets and quotes are not closed automatically, and Tab leaves the field. */
export const fieldExtensions = (scope: () => CompletionScope | undefined): Extension => [
  history(),
  highlighting,
  errorHighlight,
  wasBulkInsert,
  replaceSelectionHandler,
  dropCursor(),
  EditorView.lineWrapping,
  EditorState.tabSize.of(2),
  EditorView.clipboardInputFilter.of((text, state) =>
    state.facet(language).isLine ? text.replace(/[\r\n]+$/, "") : text,
  ),
  autocompletion({
    override: [(context) => (scope() ? completionSource(context, scope()!) : null)],
    defaultKeymap: false,
    icons: false,
    aboveCursor: true, // the value preview is below
    interactionDelay: 0,
    optionClass: ({ type }) => `is-${type}`,
  }),
  keymap.of([
    { key: "Enter", run: onEnter, shift: insertNewline },
    { key: "Ctrl-Space", run: startCompletion },
    { mac: "Alt-i", run: startCompletion },
    { key: "Escape", run: onEscape, stopPropagation: true },
    { key: "ArrowDown", run: moveCompletionSelection(true) },
    { key: "ArrowUp", run: moveCompletionSelection(false) },
    { key: "PageDown", run: moveCompletionSelection(true, "page") },
    { key: "PageUp", run: moveCompletionSelection(false, "page") },
    ...[...historyKeymap, ...standardKeymap.filter(({ key }) => key !== "Enter")].map((binding) => ({
      ...binding,
      stopPropagation: true, // the canvas has its own undo and "select all"
    })),
  ]),
]
