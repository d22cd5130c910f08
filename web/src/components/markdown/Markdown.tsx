/** Renders Markdown as React elements. Its text is never interpreted as HTML. */

import type { ReactNode } from "react"
import { type Block, parseSpans } from "./parse"
import "./markdown.css"

interface MarkdownProps {
  blocks: Block[]
  /** Returns the console URL for a relative link. Without a URL, the link is shown as text. */
  resolve?: (target: string) => string | undefined
}

export const Markdown = ({ blocks, resolve }: MarkdownProps) =>
  blocks.map((block, index) => <MarkdownBlock key={index} block={block} resolve={resolve} />)

function MarkdownBlock({ block, resolve }: { block: Block } & Pick<MarkdownProps, "resolve">) {
  const inline = (text: string) => renderSpans(text, resolve)
  switch (block.kind) {
    case "heading": {
      const Heading = `h${block.level}` as "h1"
      return <Heading id={block.id}>{inline(block.text)}</Heading>
    }
    case "paragraph":
      return <p>{inline(block.text)}</p>
    case "code":
      return (
        <pre className="command" tabIndex={0}>
          {block.text}
        </pre>
      )
    case "list": {
      const items = block.items.map((item, index) => (
        <li key={index}>
          <Markdown blocks={item} resolve={resolve} />
        </li>
      ))
      return block.start === undefined ? <ul>{items}</ul> : <ol start={block.start}>{items}</ol>
    }
    case "table":
      return (
        <div className="markdown-table" tabIndex={0}>
          <table className="plain">
            <thead>
              <tr>
                {block.head.map((cell, index) =>
                  cell ? <th key={index}>{inline(cell)}</th> : <td key={index} />,
                )}
              </tr>
            </thead>
            <tbody>
              {block.rows.map((row, line) => (
                <tr key={line}>
                  {row.map((cell, index) => (
                    <td key={index}>{inline(cell)}</td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )
  }
}

const renderSpans = (line: string, resolve: MarkdownProps["resolve"]): ReactNode =>
  parseSpans(line, resolve).map(({ kind, text, target }, index) => {
    if (kind === "text") return text
    if (kind === "break") return <br key={index} />
    if (kind === "code") return <code key={index}>{text}</code>
    const content = renderSpans(text, resolve)
    if (kind === "strong") return <strong key={index}>{content}</strong>
    if (kind === "emphasis") return <i key={index}>{content}</i>
    const external = target!.startsWith("#") ? {} : { title: target, target: "_blank", rel: "noreferrer" }
    return (
      <a key={index} href={target} {...external}>
        {content}
      </a>
    )
  })
