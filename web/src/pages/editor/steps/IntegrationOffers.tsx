/** The bundled integrations that match a search in the step palette, but are not installed yet. */

import { InstallIntegrationButton } from "../../../packages/InstallButton"
import type { Integration } from "../../../packages/integrations"

interface IntegrationOffersProps {
  integrations: Integration[]
  onInstalled: () => void
}

export const IntegrationOffers = ({ integrations, onInstalled }: IntegrationOffersProps) =>
  integrations.length > 0 && (
    <ul className="integration-offers" aria-label="Integrations to install" tabIndex={0}>
      {integrations.map((one) => (
        <li key={one.name} className="other-way with-action">
          <b>
            <one.Icon size={14} aria-hidden="true" /> {one.title}
          </b>
          <small className="hint">{one.summary}</small>
          <InstallIntegrationButton integration={one} onInstalled={onInstalled} />
        </li>
      ))}
    </ul>
  )
