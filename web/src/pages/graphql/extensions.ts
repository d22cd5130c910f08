/**
 * CodeMirror key bindings and theme for the GraphQL editor.
 *
 * The page's styles do not apply inside the editor's shadow root, but its color variables are inherited.
 */

import {
  acceptCompletion,
  autocompletion,
  type Completion,
  completionKeymap,
  selectedCompletion,
} from "@codemirror/autocomplete"
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands"
import { bracketMatching, HighlightStyle, indentOnInput, syntaxHighlighting } from "@codemirror/language"
import { EditorState, type Extension } from "@codemirror/state"
import { EditorView, keymap, lineNumbers } from "@codemirror/view"
import { tags } from "@lezer/highlight"

const colours = HighlightStyle.define([
  {
    tag: [tags.definitionKeyword, tags.atom, tags.modifier, tags.bool, tags.null, tags.special(tags.name)],
    color: "var(--held)",
  },
  { tag: tags.variableName, color: "var(--wait)" },
  { tag: tags.attributeName, color: "var(--accent)" },
  { tag: tags.string, color: "var(--good)" },
  { tag: tags.number, color: "var(--run)" },
  { tag: [tags.comment, tags.punctuation], color: "var(--muted)" },
])

const UI_FONT = "12px/1.45 Inter, system-ui, sans-serif"

const editorTheme = EditorView.theme({
  "&": { height: "100%" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "12px/1.6 var(--mono)", fontVariantLigatures: "none", scrollbarWidth: "thin" },
  ".cm-content": { padding: "8px 0", caretColor: "var(--text)" },
  ".cm-gutters": { border: "none", color: "var(--muted)", background: "none" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "32px", padding: "0 6px" },
  "&.cm-focused .cm-matchingBracket": { background: "var(--hover)", outline: "1px solid var(--strong-line)" },
  // CodeMirror's default wavy underline is a `data:` image, which the Content Security Policy blocks.
  ".cm-lintRange": { backgroundImage: "none", textDecoration: "underline wavy var(--wait)" },
  ".cm-lintRange-error": { textDecorationColor: "var(--bad)" },
  ".cm-tooltip": {
    border: "1px solid var(--strong-line)",
    borderRadius: "8px",
    color: "var(--text)",
    background: "var(--raised)",
    boxShadow: "var(--shadow)",
  },
  ".cm-diagnostic": { maxWidth: "min(420px, 80vw)", padding: "5px 9px", border: "none", font: UI_FONT },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": {
    maxWidth: "min(380px, 92vw)",
    maxHeight: "17em",
    padding: "3px",
    font: "12px/1.5 var(--mono)",
    scrollbarWidth: "thin",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: "3px 6px", borderRadius: "5px" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": {
    color: "var(--text)",
    background: "color-mix(in srgb, var(--accent) 12%, var(--raised))",
  },
  ".cm-completionDetail": { marginLeft: "10px", fontStyle: "normal", color: "var(--muted)" },
  ".cm-tooltip.cm-completionInfo": { padding: "5px 9px", font: UI_FONT },
  // Hide the description when it does not fit next to the list, because it would cover the list.
  ".cm-completionInfo-left-narrow, .cm-completionInfo-right-narrow": { display: "none" },
  ".cm-completionInfo code": { fontFamily: "var(--mono)" },
})

/**
 * Handles typing over a selection.
 *
 * Chromium would preserve the color of the replaced text with an inline style, which violates the Content Security
 * Policy.
 */
const replaceSelectionHandler = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    if (inputType !== "insertText" || !data || view.state.selection.main.empty) return false
    view.dispatch(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true })
    return true
  },
})

/** Accept the selected completion. If the name is already typed in full, let Enter insert a newline. */
function onEnter(view: EditorView): boolean {
  const { state } = view
  const word = state.wordAt(state.selection.main.head)
  const isComplete = word && state.sliceDoc(word.from, word.to) === selectedCompletion(state)?.label
  return !isComplete && acceptCompletion(view)
}

/** Sort alphabetically, with names such as `__typename` last. */
const compareByLabel = (one: Completion, other: Completion) =>
  Number(one.label.startsWith("_")) - Number(other.label.startsWith("_")) ||
  one.label.localeCompare(other.label)

/**
 * The shared editor setup.
 *
 * Tab moves the focus out of the editor, and the page handles Ctrl+Enter. As in all other fields, brackets are not
 * closed automatically.
 */
export const documentExtensions: Extension = [
  history(),
  lineNumbers(),
  indentOnInput(),
  bracketMatching(),
  syntaxHighlighting(colours),
  editorTheme,
  replaceSelectionHandler,
  EditorView.lineWrapping,
  EditorState.tabSize.of(2),
  autocompletion({ icons: false, defaultKeymap: false, compareCompletions: compareByLabel }),
  keymap.of([
    { key: "Enter", run: onEnter },
    ...completionKeymap.filter(({ key }) => key !== "Enter"),
    ...historyKeymap,
    ...defaultKeymap.filter(({ key }) => key !== "Mod-Enter"),
  ]),
]
