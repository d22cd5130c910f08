/** CodeMirror for a document of GraphQL: its keys and its look. The page's styles do not reach into its shadow root,
 * but their colours do. */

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
  // CodeMirror's own wave is a picture in a data: address, which the page's policy forbids.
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
  // Without room beside the list it would cover it.
  ".cm-completionInfo-left-narrow, .cm-completionInfo-right-narrow": { display: "none" },
  ".cm-completionInfo code": { fontFamily: "var(--mono)" },
})

/** Where Chromium types over coloured text, it keeps the colour by an inline style, and the page's policy complains. */
const replaceSelectionHandler = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    if (inputType !== "insertText" || !data || view.state.selection.main.empty) return false
    view.dispatch(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true })
    return true
  },
})

/** Takes what is chosen in the list. Behind a name that is written out it begins a line. */
function onEnter(view: EditorView): boolean {
  const { state } = view
  const word = state.wordAt(state.selection.main.head)
  const isComplete = word && state.sliceDoc(word.from, word.to) === selectedCompletion(state)?.label
  return !isComplete && acceptCompletion(view)
}

/** By the alphabet, but `__typename` and its like last. */
const compareByLabel = (one: Completion, other: Completion) =>
  Number(one.label.startsWith("_")) - Number(other.label.startsWith("_")) ||
  one.label.localeCompare(other.label)

/** Tab leaves the field, and Ctrl Enter is the page's. Brackets are not closed for the writer, as in all fields. */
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
