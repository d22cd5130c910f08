/**
 * The SQL editor. It is a controlled component, so the caller owns the text.
 *
 * It shares the key bindings and theme of the GraphQL page's editor, and uses a shadow root for the same reason.
 */

import type { CompletionContext } from "@codemirror/autocomplete"
import { isolateHistory } from "@codemirror/commands"
import { StreamLanguage } from "@codemirror/language"
import { EditorView, placeholder } from "@codemirror/view"
import { tags } from "@lezer/highlight"
import { type Ref, useImperativeHandle, useLayoutEffect, useRef } from "react"
import { flushSync } from "react-dom"
import { documentExtensions } from "../../graphql/extensions"
import type { TableSchema } from "../types"
import { KEYWORDS, completionsAt } from "./syntax"

export interface SqlFieldHandle {
  /** Replace the current selection with `text`. */
  insert: (text: string) => void
}

interface SqlFieldProps {
  ref: Ref<SqlFieldHandle>
  text: string
  onText: (text: string) => void
  tables: TableSchema[]
}

const language = StreamLanguage.define({
  tokenTable: { word: tags.definitionKeyword, parameter: tags.variableName },
  token(stream) {
    if (stream.match(/^--.*/)) return "comment"
    if (stream.match(/^'[^']*'?/)) return "string"
    if (stream.match(/^\$\w+/)) return "parameter"
    if (stream.match(/^\d[\d._]*/)) return "number"
    if (stream.match(/^\w+/)) return KEYWORDS.has(stream.current().toLowerCase()) ? "word" : null
    if (!stream.match(/^"[^"]*"?/)) stream.next()
    return null
  },
})

export function SqlField(props: SqlFieldProps) {
  const { text } = props
  const box = useRef<HTMLDivElement>(null)
  const view = useRef<EditorView>(null)
  const latest = useRef(props)
  useLayoutEffect(() => {
    latest.current = props
  })

  useLayoutEffect(() => {
    const root = box.current!.shadowRoot ?? box.current!.attachShadow({ mode: "open" })
    const autocomplete = ({ state, pos, explicit }: CompletionContext) => {
      const found = completionsAt(state.doc.toString(), pos, latest.current.tables, explicit)
      if (!found) return null
      const options = found.options.map((one) => ({ ...one, info: one.info.replaceAll("`", "") }))
      return { from: found.from, options, filter: false }
    }
    const editor = (view.current = new EditorView({
      root,
      parent: root,
      doc: text,
      extensions: [
        documentExtensions,
        language,
        language.data.of({ autocomplete }),
        placeholder("select … from executions"),
        EditorView.theme({ ".cm-placeholder": { color: "var(--muted)" } }),
        EditorView.contentAttributes.of({ "aria-label": "Query", tabindex: "0" }),
        EditorView.updateListener.of(({ docChanged, state }) => {
          const typed = docChanged ? state.doc.toString() : latest.current.text
          // Update synchronously: the next key may be Ctrl+Enter, which must not run the previous text.
          if (typed !== latest.current.text) flushSync(() => latest.current.onText(typed))
        }),
      ],
    }))
    return () => editor.destroy()
  }, [])
  useLayoutEffect(() => {
    const { doc } = view.current!.state
    if (doc.toString() === text) return
    view.current!.dispatch({
      changes: { from: 0, to: doc.length, insert: text },
      selection: { anchor: text.length },
      annotations: isolateHistory.of("full"),
    })
  }, [text])
  useImperativeHandle(props.ref, () => ({
    insert(name) {
      const { state } = view.current!
      const { from } = state.selection.main
      const gap = /\w/.test(state.sliceDoc(Math.max(0, from - 1), from)) ? " " : ""
      view.current!.dispatch(state.replaceSelection(gap + name), { scrollIntoView: true })
      view.current!.focus()
    },
  }))
  return <div ref={box} className="sql-field" />
}
