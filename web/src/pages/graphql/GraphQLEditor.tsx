/**
 * The editor for a GraphQL document. It is a controlled component, so the caller owns the text.
 *
 * It uses a shadow root, where CodeMirror constructs a style sheet. In the main document CodeMirror would add a
 * `<style>` element, which the Content Security Policy blocks.
 */

import { isolateHistory } from "@codemirror/commands"
import { forEachDiagnostic, linter, setDiagnosticsEffect } from "@codemirror/lint"
import { EditorView } from "@codemirror/view"
import { graphql, updateSchema } from "cm6-graphql"
import type { GraphQLSchema } from "graphql"
import { type Ref, useImperativeHandle, useLayoutEffect, useRef, useState } from "react"
import { flushSync } from "react-dom"
import { count } from "../../format"
import { documentExtensions } from "./extensions"

export interface EditorHandle {
  /** Move the cursor to a 1-based line and column. */
  goTo: (line: number, column: number) => void
}

interface EditorProps {
  ref: Ref<EditorHandle>
  text: string
  onText: (text: string) => void
  schema: GraphQLSchema | undefined
  /** Called when the user Ctrl+clicks a field. */
  onLookUp: (type: string, field: string | undefined) => void
}

interface Finding {
  line: number
  column: number
  message: string
  isError: boolean
}

function findingsOf({ state }: EditorView): Finding[] {
  const found: Finding[] = []
  forEachDiagnostic(state, ({ message, severity }, from) => {
    const line = state.doc.lineAt(from)
    found.push({ line: line.number, column: from - line.from + 1, message, isError: severity === "error" })
  })
  return state.doc.toString().trim() ? found : []
}

/** Render the description that appears next to the completion list. Text in backticks is shown as code. */
function renderDescription(text: string | null | undefined): HTMLElement | null {
  if (!text) return null
  const box = document.createElement("div")
  for (const [place, part] of text.split(/`([^`]+)`/).entries())
    box.appendChild(document.createElement(place % 2 ? "code" : "span")).textContent = part
  return box
}

export function GraphQLEditor(props: EditorProps) {
  const { text, schema } = props
  const box = useRef<HTMLDivElement>(null)
  const view = useRef<EditorView>(null)
  const [[first, ...others], setFindings] = useState<Finding[]>([])
  const latest = useRef(props)
  useLayoutEffect(() => {
    latest.current = props
  })

  useLayoutEffect(() => {
    const root = box.current!.shadowRoot ?? box.current!.attachShadow({ mode: "open" })
    const editor = (view.current = new EditorView({
      root,
      parent: root,
      doc: text,
      extensions: [
        documentExtensions,
        graphql(undefined, {
          onCompletionInfoRender: ({ documentation, deprecationReason }) =>
            renderDescription(deprecationReason || documentation),
          onShowInDocs: (field, _type, parent) => parent && latest.current.onLookUp(parent, field),
        }),
        linter(null, { delay: 400 }),
        EditorView.contentAttributes.of({ "aria-label": "Document", tabindex: "0" }),
        EditorView.updateListener.of(({ docChanged, state, transactions, view }) => {
          const typed = docChanged ? state.doc.toString() : latest.current.text
          // Update synchronously: the next key may be Ctrl+Enter, which must not run the previous text.
          if (typed !== latest.current.text) flushSync(() => latest.current.onText(typed))
          if (transactions.some(({ effects }) => effects.some((one) => one.is(setDiagnosticsEffect))))
            setFindings(findingsOf(view))
        }),
      ],
    }))
    return () => editor.destroy()
  }, [])
  useLayoutEffect(() => updateSchema(view.current!, schema), [schema])
  useLayoutEffect(() => {
    const { doc } = view.current!.state
    if (doc.toString() === text) return
    setFindings([])
    view.current!.dispatch({
      changes: { from: 0, to: doc.length, insert: text },
      selection: { anchor: 0 },
      annotations: isolateHistory.of("full"),
      scrollIntoView: true,
    })
  }, [text])

  function goTo(line: number, column: number) {
    const { doc } = view.current!.state
    const { from, to } = doc.line(Math.min(line, doc.lines))
    view.current!.dispatch({ selection: { anchor: Math.min(from + column - 1, to) }, scrollIntoView: true })
    view.current!.focus()
  }
  useImperativeHandle(props.ref, () => ({ goTo }))

  return (
    <>
      <div ref={box} className="document" />
      <small className="finding" role="status">
        {first && (
          <>
            <button className="link" onClick={() => goTo(first.line, first.column)}>
              Line {first.line}:
            </button>{" "}
            <span className={first.isError ? "bad" : "wait"}>{first.message}</span>
            {others.length > 0 && ` And ${count(others.length)} more.`}
          </>
        )}
      </small>
    </>
  )
}
