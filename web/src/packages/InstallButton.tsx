/** Buttons that install code on the cluster. Users without the permission are told whom to ask. */

import { useState } from "react"
import { apiPath, post, type Problem } from "../api"
import { ProblemNote, showToast } from "../components/basics"
import { refetchAfterAction } from "../live"
import { usePermission } from "../session"
import type { Integration } from "./integrations"
import { renderInlineCode } from "../components/inlineCode"
import "./packages.css"

interface InstallButtonProps {
  /** The name of the thing to install, for screen readers and the toast. */
  title: string
  verb?: "Install" | "Update"
  install: () => Promise<unknown>
  onInstalled?: () => void
}

export function InstallButton({ title, verb = "Install", install, onInstalled }: InstallButtonProps) {
  const isAdmin = usePermission("cluster:admin")
  const [isBusy, setBusy] = useState(false)
  const [problem, setProblem] = useState<Problem>()
  if (!isAdmin) return <small className="hint">Ask a cluster admin to {verb.toLowerCase()} it.</small>
  const run = async () => {
    if (isBusy) return
    setBusy(true)
    setProblem(undefined)
    try {
      await install()
      showToast(`Installed ${title}`)
      refetchAfterAction()
      onInstalled?.()
    } catch (error) {
      setProblem(error as Problem)
    }
    setBusy(false)
  }
  return (
    <>
      <button type="button" aria-busy={isBusy} onClick={() => void run()}>
        {isBusy ? "Installing…" : verb} <span className="unseen">{title}</span>
      </button>
      {problem && (
        <div className="install-problem">
          {problem.code === "package_invalid" ? (
            <div className="note bad" role="alert">
              <strong>Could not install {title}.</strong> {renderInlineCode(problem.advice)}
              <details>
                <summary>Details</summary>
                {renderInlineCode(problem.message)}
              </details>
            </div>
          ) : (
            <ProblemNote problem={problem} />
          )}
        </div>
      )}
    </>
  )
}

type InstallIntegrationButtonProps = { integration: Integration } & Pick<
  InstallButtonProps,
  "verb" | "onInstalled"
>

export const InstallIntegrationButton = ({ integration, ...rest }: InstallIntegrationButtonProps) => (
  <InstallButton
    {...rest}
    title={integration.title}
    install={() => post(apiPath("integrations", integration.name, "install"))}
  />
)
