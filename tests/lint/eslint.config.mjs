// ESLint's recommended rules, with a browser's globals for the console's page and Node's elsewhere.
import js from '@eslint/js';
import globals from 'globals';

const PAGE = 'broker/console/page/**';

export default [
  js.configs.recommended,
  // Scripts that have a shebang and no extension.
  { files: ['**/!(*.*)'] },
  { rules: { eqeqeq: ['error', 'smart'], 'no-var': 'error', 'prefer-const': 'error' } },
  { files: [PAGE], languageOptions: { globals: globals.browser } },
  { ignores: [PAGE], languageOptions: { globals: globals.node } },
  { files: ['**/*.jest.js'], languageOptions: { globals: globals.jest } },
];
