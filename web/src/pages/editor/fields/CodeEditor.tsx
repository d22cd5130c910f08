/** A controlled CodeMirror input: the caller owns the text. */

import { isolateHistory } from "@codemirror/commands"
import { Compartment, EditorState } from "@codemirror/state"
import { EditorView } from "@codemirror/view"
import { type Ref, useImperativeHandle, useLayoutEffect, useRef } from "react"
import type { CompletionScope } from "./completion"
import { fieldExtensions, type FieldLanguage, language, setErrorRange } from "./extensions"
import type { Insertion } from "./paths"

export interface CodeEditorHandle {
  focus: () => void
  /** Inserts text at a window position, or replaces the selection if no position is given. */
  write: (
    makeInsertion: (text: string, from: number, to: number) => Insertion,
    at?: { x: number; y: number },
  ) => void
}

interface CodeEditorProps extends FieldLanguage {
  ref: Ref<CodeEditorHandle>
  /** The text, with `\n` line endings only. */
  text: string
  onText: (text: string) => void
  known: CompletionScope | undefined
  /** The ID and ARIA attributes of the editable element. */
  attributes: Record<string, string>
  placeholder?: string
  errorRange?: [from: number, to: number]
}

const settings = new Compartment()

export function CodeEditor(props: CodeEditorProps) {
  const { text, syntax, level, isLine, attributes, placeholder, errorRange } = props
  const box = useRef<HTMLDivElement>(null)
  const view = useRef<EditorView>(null)
  const latest = useRef(props)
  useLayoutEffect(() => {
    latest.current = props
  })

  const configure = () => [
    language.of({ syntax, level, isLine }),
    EditorView.contentAttributes.of({
      ...attributes,
      tabindex: "0",
      "aria-multiline": String(!isLine),
      ...(placeholder && { "aria-placeholder": placeholder }),
    }),
  ]
  const stateOf = () =>
    EditorState.create({
      doc: text,
      selection: { anchor: text.length },
      extensions: [
        settings.of(configure()),
        fieldExtensions(() => latest.current.known),
        // The enclosing field handles dropped files and values.
        EditorView.domEventHandlers({
          drop: ({ dataTransfer }) =>
            !!dataTransfer?.types.some((one) => one === "Files" || one === PATH_MIME_TYPE),
        }),
        EditorView.updateListener.of(({ docChanged, state }) => {
          if (docChanged) latest.current.onText(state.doc.toString())
        }),
      ],
    })

  useLayoutEffect(() => {
    const made = (view.current = new EditorView({ parent: box.current!, state: stateOf() }))
    return () => made.destroy()
  }, [])
  useLayoutEffect(() => {
    // The text was changed externally, for example by an undo on the canvas. Reset the field's own undo history.
    if (view.current!.state.doc.toString() !== text) view.current!.setState(stateOf())
  }, [text])
  useLayoutEffect(() => {
    view.current!.dispatch({ effects: settings.reconfigure(configure()) })
  }, [syntax, level, isLine, placeholder, JSON.stringify(attributes)])
  useLayoutEffect(() => {
    view.current!.dispatch({ effects: setErrorRange.of(errorRange) })
  }, [errorRange?.[0], errorRange?.[1]])

  useImperativeHandle(props.ref, () => ({
    focus: () => view.current!.focus(),
    write(makeInsertion, at) {
      const editor = view.current!
      const offset = at && editor.posAtCoords(at, false)
      const { from, to } = offset === undefined ? editor.state.selection.main : { from: offset, to: offset }
      const changes = makeInsertion(editor.state.doc.toString(), from, to)
      const selection = { anchor: changes.from + changes.insert.length }
      editor.dispatch({
        changes,
        selection,
        annotations: isolateHistory.of("full"),
        userEvent: "input.drop",
        scrollIntoView: true,
      })
      editor.focus()
    },
  }))

  return (
    <div
      ref={box}
      className={`code-box is-${syntax}`}
      data-placeholder={text ? undefined : placeholder}
      data-invalid={attributes["aria-invalid"] === "true" || undefined}
    />
  )
}

/** The MIME type for drags from the value tree. The data is a `Path` as JSON. */
export const PATH_MIME_TYPE = "application/x-thaiyyal-path"
