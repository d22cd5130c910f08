import { Component, type ReactNode, StrictMode } from "react"
import { createRoot } from "react-dom/client"
// The shared styles must be imported before the styles of each page.
import "@xyflow/react/dist/base.css"
import "./style/base.css"
import "./style/frame.css"
import "./style/graph.css"
import "./style/execution.css"
import "./style/pages.css"
import "./style/narrow.css"
import { PAGES } from "./pages"
import { Empty } from "./components/basics"
import { HOME, href, useRoute } from "./route"
import { SessionGate } from "./session"
import { Shell } from "./shell"

/** The errors of the scripts and styles that are loaded on demand. */
const loadErrors = new WeakSet<Error>()
addEventListener("vite:preloadError", ({ payload }) => loadErrors.add(payload))

/** Catches rendering errors, so that a bug in one page leaves the others usable. */
class ErrorBoundary extends Component<{ children: ReactNode }, { error?: Error }> {
  state: { error?: Error } = {}
  static getDerivedStateFromError = (error: Error) => ({ error })

  render() {
    if (!this.state.error) return this.props.children
    const isNotLoaded = loadErrors.has(this.state.error)
    return (
      <Empty title={isNotLoaded ? "This page could not be loaded" : "Something went wrong on this page"}>
        <p>
          {isNotLoaded
            ? "The node is not responding, or it has been upgraded. Reload when the node is running."
            : this.state.error.message}
        </p>
        <button onClick={() => location.reload()}>Reload</button>
      </Empty>
    )
  }
}

function Page() {
  const { parts } = useRoute()
  const page = PAGES.find(({ name }) => name === parts[0])
  return (
    <ErrorBoundary key={href(parts)}>
      {page ? (
        <page.Content id={parts[1]} />
      ) : (
        <Empty title="Page not found">
          <a className="button" href={href([HOME])}>
            Go to Home
          </a>
        </Empty>
      )}
    </ErrorBoundary>
  )
}

createRoot(document.getElementById("root")!).render(
  <StrictMode>
    <SessionGate>
      <Shell>
        <Page />
      </Shell>
    </SessionGate>
  </StrictMode>,
)
